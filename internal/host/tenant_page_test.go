package host

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

func TestTenant_UploadsAndChoosesASiteWithinItsProject(t *testing.T) {
	t.Parallel()
	f := (&fleet{t: t, tune: func(o *Options) { o.APITLS = "https://127.0.0.1:0" }}).open([]string{"a1", "b1"})
	ctx, a := t.Context(), f.hosts["a1"]
	sure(a.CreateProject(ctx, api.SetProject{Name: "shop", Quota: api.Amount{Machines: 1, Bytes: 4 << 20}}))(t)
	sure(a.AddUser(ctx, api.AddUser{Name: "bob", Project: "shop", Role: scstore.RoleOperator}))(t)
	token := sure(a.NewUserToken(ctx, api.NewUserToken{User: "bob"}))(t).Text
	bob := a.withToken(t, token)
	f.vm("a1", api.CreateVM{Name: "secret"})

	for name, sizeBytes := range map[string]int{"shop/cd": 1 << 20, "shop/beyond-the-quota": 8 << 20, "outside": 4096} {
		address := a.SecureAddrs()[0].Place() + "/v1/images/" + url.PathEscape(name) + "/file"
		r := sure(http.NewRequestWithContext(ctx, http.MethodPut, address, bytes.NewReader(make([]byte, sizeBytes))))(t)
		r.Header.Set("Authorization", "Bearer "+token)
		answer, err := (&http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}).RoundTrip(r)
		if err == nil {
			err = answer.Body.Close()
		}
		if _, missing := a.Get(ctx, api.KindImage, name); (missing == nil) != (name == "shop/cd") {
			t.Errorf("%s after the upload (%v): %v", name, err, missing)
		}
	}
	req := api.CreateVM{Name: "shop/web", At: "b", CPUs: 1, MemoryBytes: 32 << 20, SizeBytes: 1 << 20, CDROM: "shop/cd"}
	sure(bob.CreateVM(ctx, req))(t)
	if host := sure(bob.VM(ctx, req.Name))(t).Host; host != "b/b1" {
		t.Errorf("the VM is at %s", host)
	}
	req.Name = "shop/beyond-the-quota"
	if _, err := bob.CreateVM(ctx, req); err == nil {
		t.Error("another site has created a VM beyond the quota")
	}

	sure(bob.MigrateVM(ctx, "shop/web", api.Migrate{To: "a"}, nil))(t) // what it leaves at b is no protection
	if grades := sure(bob.Grades(ctx))(t); !slices.Equal(grades, []api.GradedVM{{VM: "shop/web", Grade: api.GradeNone}}) {
		t.Errorf("the grades are %v", grades)
	}
	if _, err := bob.VMChart(ctx, "shop/web", "year"); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("an unknown span: %v", err)
	}
}

func TestUpload_WhoseClientHangsUpIsCancelled(t *testing.T) {
	t.Parallel()
	f := (&fleet{t: t, tune: func(o *Options) { o.APITLS = "https://127.0.0.1:0" }}).open([]string{"a1"})
	ctx, a := t.Context(), f.hosts["a1"]
	sure(a.AddUser(ctx, api.AddUser{Name: "ann", Role: scstore.RoleAdmin}))(t)
	token := sure(a.NewUserToken(ctx, api.NewUserToken{User: "ann"}))(t).Text
	ann := a.withToken(t, token)
	jobIs := func(state string) func() bool {
		return func() bool {
			jobs := sure(ann.Jobs(ctx))(t).Jobs
			return len(jobs) == 1 && string(jobs[0].State) == state
		}
	}
	address := strings.TrimPrefix(a.SecureAddrs()[0].Place(), "https://")
	conn := sure(tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true}))(t)
	const request = "PUT /v1/images/cd/file HTTP/1.1\r\nHost: a1\r\nAuthorization: Bearer %s\r\nContent-Length: 1048576\r\n\r\na beginning"
	sure(fmt.Fprintf(conn, request, token))(t)
	testkit.Eventually(t, "the upload runs", jobIs("running"))
	f.try(conn.Close())
	testkit.Eventually(t, "the upload counts as cancelled", jobIs("cancelled"))
	if _, err := a.Get(ctx, api.KindImage, "cd"); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("the image of a cancelled upload: %v", err)
	}
}
