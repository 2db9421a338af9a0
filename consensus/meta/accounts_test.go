package meta_test

import (
	"math"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
)

func tokenOfAnn(n int, kind accounts.Kind, endMs int64) accounts.AddToken {
	return accounts.AddToken{Name: "ann", ID: accounts.ID{1}, Password: "hash", Token: accounts.Token{
		Digest: accounts.Digest{byte(n), byte(n >> 8)}, Kind: kind, Note: "note", CreatedAtMs: 5, ExpiresAtMs: endMs,
	}}
}

// accountOps has one operation of each kind.
var accountOps = map[string]meta.Op{
	"set_project":    accounts.SetProject{ID: accounts.ID{2}, Name: "prod", Quota: accounts.Amount{Volumes: 1, Bytes: 2, Machines: 3, MemoryBytes: 4, CPUs: 5}, Networks: []string{"blue", "red"}},
	"add_user":       accounts.AddUser{ID: accounts.ID{1}, Name: "ann", Password: "hash", CreatedAtMs: 7, Membership: accounts.Membership{Project: "prod", Role: scstore.RoleAdmin}},
	"set_role":       accounts.SetRole{Name: "ann", Membership: accounts.Membership{Role: scstore.RoleReader}},
	"add_user_token": tokenOfAnn(1, accounts.KindLogin, 9),
	"reserve":        accounts.Reserve{Project: "prod", Reservation: accounts.Reservation{ID: accounts.ID{3}, Amount: accounts.Amount{Bytes: 6}, ExpiresAtMs: 9}, NowMs: 8},
	"unreserve":      accounts.Unreserve{Project: "prod", ID: accounts.ID{3}},
	"revoke_token":   accounts.RevokeToken{Digest: accounts.Digest{1}},
	"set_password":   accounts.SetPassword{Name: "ann", Password: "other"},
	"remove_user":    accounts.RemoveUser{Name: "ann"},
	"remove_project": accounts.RemoveProject{Name: "prod"},
}

// withAccounts adds something of everything to a namespace.
func withAccounts(t testing.TB, s *meta.State) *meta.State {
	o := accountOps
	return made(t, s, meta.SetLevel{Level: meta.LevelAccounts}, o["set_project"], o["add_user"], o["set_role"], o["add_user_token"], o["reserve"])
}

func accountsState(t testing.TB) *meta.State {
	return withAccounts(t, meta.NewGroup(meta.GroupNamespace))
}

func TestAccounts_NeedTheirLevel(t *testing.T) {
	for _, op := range accountOps {
		apply(t, meta.NewGroup(meta.GroupNamespace), op, meta.CodeWrongGroup)
	}
}

func TestAccounts_ALoginEndsWithItsPassword(t *testing.T) {
	s := made(t, reopen(t, accountsState(t)), tokenOfAnn(2, accounts.KindToken, 9), accountOps["set_password"])
	apply(t, s, tokenOfAnn(3, accounts.KindLogin, 9), meta.CodeNoName) // it was checked against the old one
	if u, _ := s.Accounts().User("ann"); len(u.Tokens) != 1 || u.Tokens[0].Kind != accounts.KindToken {
		t.Errorf("tokens %+v", u.Tokens)
	}
}

func TestAccounts_ExpiredTokensAndThenLoginsMakeRoom(t *testing.T) {
	s := made(t, accountsState(t), tokenOfAnn(2, accounts.KindToken, 5))
	for n := 3; n <= accounts.MaxTokens+2; n++ {
		if _, _, ok := s.Accounts().TokenUser(accounts.Digest{1}); !ok {
			t.Fatalf("the login is gone before token %d", n)
		}
		made(t, s, tokenOfAnn(n, accounts.KindToken, 9))
	}
	apply(t, s, tokenOfAnn(999, accounts.KindToken, 9), meta.CodeLimit)
}

func TestAccounts_AProjectTakesItsRolesAndNetworksAlong(t *testing.T) {
	s, other := accountsState(t), accounts.SetProject{Name: "dev", Networks: []string{"red"}}
	apply(t, s, other, meta.CodeNameTaken)
	made(t, s, accountOps["remove_project"], other, accounts.SetProject{Name: "prod"})
	if members := s.Accounts().Members("prod"); len(members) != 0 {
		t.Errorf("a new project of that name has the members %v", members)
	}
}

func TestAccounts_AReservationCountsForLaterOnesUntilItExpires(t *testing.T) {
	p, _ := accountsState(t).Accounts().Project("prod")
	own, later, expired := p.ReservedBefore(accounts.ID{3}, 8), p.ReservedBefore(accounts.ID{4}, 8), p.ReservedBefore(accounts.ID{4}, 9)
	if own.Bytes != 0 || later.Bytes != 6 || expired.Bytes != 0 {
		t.Errorf("got %+v, %+v, %+v", own, later, expired)
	}
	if huge := (accounts.Amount{Bytes: math.MaxInt64}); p.Quota.Excess(huge.Plus(huge), accounts.Amount{Bytes: 1}) == "" {
		t.Error("a sum that overflows fits")
	}
}
