// Command apicheck checks that Go programs which were written against a release still compile.
//
//	apicheck                    compares the module in the current folder with each recorded release
//	apicheck -record FOLDER     writes the API of the module in a folder to standard output
//
// It uses the library of the tool apidiff. Public packages have aliases of internal types, so it compares those too, as
// apidiff -allow-internal does. Unlike that, it ignores what no public name leads to.
package main

import (
	"archive/zip"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

const (
	recorded = "e2e/testdata/release/*/api.zip"
	// baseline is release 0.3. What it has changed since the releases before it cannot be undone without breaking its own
	// programs, so those are held only to the rest of their API.
	baseline = "e2e/testdata/release/bab1230/api.zip"
	// exportSuffix follows the path of a package in the name of its export data there.
	exportSuffix = ".export"
	// acceptedName is the file with the changes that are known and explained.
	acceptedName = "internal/apicheck/accepted.txt"
)

// beforeBaseline has the commits of the releases 0.1 and 0.2.
var beforeBaseline = []string{"1f40248", "ae9b4aa"}

func main() {
	folder := flag.String("record", "", "write the API of the module in this directory to standard output")
	flag.Parse()
	run := check
	if *folder != "" {
		run = func() error { return record(*folder) }
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "apicheck:", err)
		os.Exit(1)
	}
}

// load returns the packages of the module in a folder, without its programs.
func load(folder string) (list []*types.Package, files *token.FileSet, err error) {
	config := &packages.Config{Dir: folder, Mode: packages.NeedName | packages.NeedTypes, Fset: token.NewFileSet()}
	loaded, err := packages.Load(config, "./...")
	for _, p := range loaded {
		for _, problem := range p.Errors {
			err = errors.Join(err, problem)
		}
		if p.Name != "main" {
			list = append(list, p.Types)
		}
	}
	return list, config.Fset, err
}

func record(folder string) error {
	list, files, err := load(folder)
	if err != nil {
		return err
	}
	exposed := exposedTypes(list)
	list = slices.DeleteFunc(list, func(p *types.Package) bool { return isInternal(p) && exposed[p.Path()] == nil })
	archive := zip.NewWriter(os.Stdout)
	for _, p := range list {
		w, err := archive.Create(p.Path() + exportSuffix)
		if err != nil {
			return err
		}
		if err := gcexportdata.Write(w, files, p); err != nil {
			return err
		}
	}
	return archive.Close()
}

func readRecord(name string) (list []*types.Package, err error) {
	archive, err := zip.OpenReader(name)
	if err != nil {
		return nil, err
	}
	defer archive.Close()
	files, imports := token.NewFileSet(), map[string]*types.Package{}
	for _, f := range archive.File {
		data, err := fs.ReadFile(archive, f.Name)
		if err != nil {
			return nil, err
		}
		p, err := gcexportdata.Read(bytes.NewReader(data), files, imports, strings.TrimSuffix(f.Name, exportSuffix))
		if err != nil {
			return nil, err
		}
		list = append(list, p)
	}
	return list, nil
}

// breaksSince returns the incompatible changes since the release with a record.
func breaksSince(name string, present []*types.Package) ([]string, error) {
	released, err := readRecord(name)
	if err != nil {
		return nil, err
	}
	changes := breaks(released, present)
	if !slices.Contains(beforeBaseline, filepath.Base(filepath.Dir(name))) {
		return changes, nil
	}
	later, err := readRecord(baseline)
	published := breaks(released, later)
	return slices.DeleteFunc(changes, func(c string) bool { return slices.Contains(published, c) }), err
}

func check() error {
	names, _ := filepath.Glob(recorded) // the pattern is valid
	if len(names) == 0 {
		return fmt.Errorf("there is no file %s", recorded)
	}
	text, err := os.ReadFile(acceptedName)
	if err != nil {
		return err
	}
	present, _, err := load(".")
	if err != nil {
		return err
	}
	accepted, broken := strings.Split(string(text), "\n"), 0
	for _, name := range names {
		changes, err := breaksSince(name, present)
		if err != nil {
			return fmt.Errorf("compare with %s: %w", name, err)
		}
		for _, change := range changes {
			if !slices.Contains(accepted, change) {
				fmt.Fprintf(os.Stderr, "since %s: %s\n", filepath.Base(filepath.Dir(name)), change)
				broken++
			}
		}
	}
	if broken > 0 {
		return fmt.Errorf("%d changes may break programs; undo them, or explain them in %s and in the upgrade notes", broken, acceptedName)
	}
	return nil
}
