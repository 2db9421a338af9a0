package e2e_test

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
)

// flip flips a random bit in the stored blocks of some writes of a chain.
func flip(t *testing.T, s *e2e.Sites, site string, c *chain, numbers ...int) {
	t.Helper()
	wanted, rng := map[string]bool{}, rand.New(rand.NewPCG(1, 2))
	for _, n := range numbers {
		wanted[string(c.block(uint64(n)+1))] = true
	}
	files, err := filepath.Glob(filepath.Join(s.Folder(site), "*", "*.seg"))
	check(t, err)
	for _, name := range files {
		content, err := os.ReadFile(name)
		check(t, err)
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		check(t, err)
		for off := 0; off+scstore.BlockSize <= len(content); off += scstore.BlockSize {
			if block := string(content[off : off+scstore.BlockSize]); wanted[block] {
				i := off + rng.IntN(scstore.BlockSize)
				_, err := f.WriteAt([]byte{content[i] ^ 1<<rng.IntN(8)}, int64(i))
				check(t, err)
				delete(wanted, block)
			}
		}
		check(t, f.Close())
	}
	if len(wanted) > 0 {
		t.Fatalf("%d blocks are not in %v", len(wanted), files)
	}
}

func scrubAt(t *testing.T, s *e2e.Sites, site string, args ...string) (r api.Report) {
	t.Helper()
	check(t, json.Unmarshal([]byte(at(t, s, site, append([]string{"--json", "scrub"}, args...)...)), &r))
	return r
}

//test:slow
func TestScrub_FlippedBitsAreRepairedAndNeverServed(t *testing.T) {
	t.Parallel()
	s, c := startSites(t, 2*time.Millisecond, 0), &chain{blocks: 4096}
	at(t, s, "a", "volume", "create", "disk", "--size", "16M")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "b,c")
	c.writeAll(t, s.Host("a").URL("disk"), c.blocks)
	waitCurrent(t, s, "a", "disk", "b", "c")
	some := rand.New(rand.NewPCG(3, 4)).Perm(c.blocks)

	flip(t, s, "a", c, some[:1000]...)
	c.expect(t, s.Host("a").URL("disk"), c.acked, c.acked) // while the reader waits
	if r := scrubAt(t, s, "a"); r.RepairedBlocks != 0 || r.ComparedBytes != 32*mib || len(r.Findings) > 0 {
		t.Errorf("after the reader: %+v", r)
	}

	flip(t, s, "b", c, some[1000:2000]...)
	flip(t, s, "c", c, some[1990:2010]...)
	scrubAt(t, s, "b", "--rate", "100M")
	for site, want := range map[string]float64{"a": 1000, "b": 1000, "c": 20} {
		if got := metric(t, s.Folder(site), "scstore_block_mended_blocks_total"); got != want {
			t.Errorf("site %s has repaired %v blocks, want %v", site, got, want)
		}
		at(t, s, site, "doctor")
	}
	if r := scrubAt(t, s, "b", "--last"); r.VerifiedBytes < 16*mib || len(r.Findings) > 0 {
		t.Errorf("the report: %+v", r)
	}

	for _, site := range s.Names() {
		flip(t, s, site, c, 77)
	}
	if err := dial(t, s.Host("a").URL("disk")).ReadAt(t.Context(), bytes.Clone(c.block(1)), 77*scstore.BlockSize); err == nil {
		t.Error("a block that is damaged everywhere was read")
	}
	out, err := s.Run(t.Context(), "a", "scrub", "disk")
	for _, want := range []string{"block 77 is damaged at host a1", "host b1 of site b has it damaged too", "host c1 of site c has it damaged too"} {
		if exitCode(err) != 20 || !strings.Contains(out+err.Error(), want) {
			t.Errorf("scrub lacks %q: %s, %v", want, out, err)
		}
	}
}
