package e2e_test

import (
	"errors"
	"testing"

	"scstore/internal/api"
)

//test:slow
func TestPromote_ToASitePicksAHostThatLives(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "sites")
	c := found(t, m, m.install(t, program, "scstore"), "a1", "b1", "c1", "c2", "c3") // c has one vote of three
	c.run(t, "c2", "volume", "create", "v", "--size", "1M")
	want := content(t, c.hosts["c2"], "v", 1)
	c.run(t, "c2", "placement", "set", "v", "--replicas", "a,c")
	c.waitCopy(t, "v", "a1")
	check(t, errors.Join(c.hosts["c1"].Kill(), c.hosts["c2"].Kill()))
	if r := ask[api.PromoteReport](t, c.hosts["a1"], "volume", "promote", "v", "--to", "c"); r.To != "c3" {
		t.Errorf("promoted to %s", r.To)
	}
	holds(t, c.hosts["c3"], "v", want)
}
