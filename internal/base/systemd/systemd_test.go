package systemd

import "testing"

func TestServiceOf_ReadsBothKindsOfControlGroups(t *testing.T) {
	for groups, want := range map[string]Service{
		"0::/system.slice/scstore.service\n":                                  {"scstore.service", "--system"},
		"4:memory:/other.service\n1:name=systemd:/system.slice/a@b.service\n": {"a@b.service", "--system"},
		"0::/user.slice/user-1.slice/user@1.service/app.slice/own.service\n":  {"own.service", "--user"},
		"0::/user.slice/user-1.slice/user@1.service/app.slice/shell.scope\n":  {},
		"": {},
	} {
		if got := serviceOf(groups); got != want {
			t.Errorf("%q: %v, want %v", groups, got, want)
		}
	}
}
