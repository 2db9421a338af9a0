package e2e_test

import (
	"os"
	"path/filepath"
	"testing"
)

// checkerName is a program that was written against a release and is never changed. It opens the folders of that release,
// and compares the answers of the CLI and of the OpenStack API with its manifest.
const checkerName = "check.py"

// checkerFolder has the checker of a release whose own folder has what make release-data has recorded.
const checkerFolder = "checker"

// runChecker runs the checker of a release, which is named by its commit.
func runChecker(t *testing.T, commit string, archives ...string) {
	for _, name := range archives {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if said, err := toolError(t, "python3", filepath.Join(releaseData, commit, checkerName), program, name); err != nil {
				t.Errorf("%v\n%s", err, said)
			}
		})
	}
}

//test:slow
func TestRelease_FoldersOfFormat2(t *testing.T) {
	t.Parallel()
	runChecker(t, "ae9b4aa", "alone-clean", "alone-killed", "cluster-clean", "cluster-killed")
}

// thirdRelease is the commit of release 0.3.
const thirdRelease = "bab1230"

//test:slow
func TestRelease_FoldersOfFormat3(t *testing.T) {
	t.Parallel()
	runChecker(t, thirdRelease, "alone-clean", "alone-killed", "cluster-clean", "cluster-killed", "recovered-clean", "recovered-killed")
}

// TestRelease_InterfaceOfTheThird looks for each command, flag, route, field and metric of release 0.3.
//
//test:slow
func TestRelease_InterfaceOfTheThird(t *testing.T) {
	t.Parallel()
	runChecker(t, thirdRelease, "interface")
}

// TestRelease_ProgramOfTheThirdGoesOnWorking calls hosts of this program with that of release 0.3.
//
//test:slow
func TestRelease_ProgramOfTheThirdGoesOnWorking(t *testing.T) {
	t.Parallel()
	callEverything(t, program, releasedProgram(t, thirdRelease))
}

// fourthRelease is the commit of release 0.4.
const fourthRelease = "8350834"

//test:slow
func TestRelease_FoldersBackupsAndInterfaceOfTheFourth(t *testing.T) {
	t.Parallel()
	runChecker(t, filepath.Join(fourthRelease, checkerFolder), "interface", "backups", "cleaned-killed", "policies-clean", "policies-killed", "trash-clean", "trash-killed")
}

// fifthRelease is the commit of release 0.5.
const fifthRelease = "46449f0"

//test:slow
func TestRelease_FoldersBackupsAndInterfaceOfTheFifth(t *testing.T) {
	t.Parallel()
	runChecker(t, filepath.Join(fifthRelease, checkerFolder),
		"interface", "backups", "guests-clean", "guests-killed", "drafts-clean", "drafts-killed", "ordered-clean", "ordered-killed")
}

// TestRelease_MountOfTheFifthGoesOn replaces a host of release 0.5 while a program has a file of its mount open.
//
//test:slow
func TestRelease_MountOfTheFifthGoesOn(t *testing.T) {
	t.Parallel()
	checker := filepath.Join(releaseData, fifthRelease, checkerFolder, checkerName)
	tool(t, "env", "CHECK_RELEASE="+releasedProgram(t, fifthRelease), "python3", checker, program, "handover")
}

// sixthRelease is the commit of release 0.6.
const sixthRelease = "22b9844d"

// TestRelease_InterfaceAndMountOfTheSixth looks for each command, flag, route, field and metric of release 0.6. It also replaces a
// host of that release while a program has a file of its mount open.
//
//test:slow
func TestRelease_InterfaceAndMountOfTheSixth(t *testing.T) {
	t.Parallel()
	checker := filepath.Join(releaseData, sixthRelease, checkerFolder, checkerName)
	tool(t, "env", "CHECK_RELEASE="+releasedProgram(t, sixthRelease), "python3", checker, program, "interface", "handover")
}

// TestRelease_FoldersOpenYearsLater starts hosts whose certificates have long expired.
//
//test:slow
func TestRelease_FoldersOpenYearsLater(t *testing.T) {
	t.Parallel()
	dir, later := filepath.Join(releaseData, "1f40248"), filepath.Join(t.TempDir(), "scstore")
	check(t, build(later, "-tags=failpoints"))
	text, err := os.ReadFile(filepath.Join(dir, manifestName))
	check(t, err)
	for name, want := range decoded[map[string]archived](t, string(text)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, "later")
			check(t, os.WriteFile(filepath.Join(m.dir, "clock"), []byte("20000h"), 0o600))
			m.enter = append(m.enter, "env", "SCSTORE_FAILPOINTS="+m.dir)
			check(t, unpack(filepath.Join(dir, name+archiveSuffix), m.dir))
			want.check(t, m, later)
		})
	}
}
