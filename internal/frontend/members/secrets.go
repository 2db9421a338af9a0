package members

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/cluster/trust"
)

// secretsOf lists what the disk of a host that leaves can still open. Every host has the whole log, and so all but the authority's key.
func (m *Members) secretsOf(ctx context.Context, r cluster.Removal) ([]api.Secret, error) {
	list := []api.Secret{}
	if r.ExposesAuthority {
		list = append(list, api.Secret{
			Kind: api.SecretAuthority, Remedy: "run scstore cluster replace-authority",
			What: "the certificate authority's key, with which anyone can pose as a host to clients and new hosts",
		})
	}
	var exposed []meta.Exposed
	var users []accounts.User
	err := m.Log.Read(ctx, meta.GroupNamespace, func(s *meta.State) { exposed, users = s.ExposedPorts(), s.Accounts().Users() })
	if err != nil {
		return nil, err
	}
	return slices.Concat(list, m.BackupSecrets(), dnsKeys(exposed), passwordHashes(users)), nil
}

func dnsKeys(exposed []meta.Exposed) (list []api.Secret) {
	for _, e := range exposed {
		if e.Key == "" {
			continue
		}
		list = append(list, api.Secret{
			Kind: api.SecretDNSKey, Name: e.Name, What: "the key that updates the DNS name " + e.Name,
			Remedy: fmt.Sprintf("replace the key at %s, and repeat scstore net expose for port %d with the new --dns-key", e.Server,
				e.Listen),
		})
	}
	return list
}

func passwordHashes(users []accounts.User) []api.Secret {
	var names []string
	for _, u := range users {
		if u.Password != "" {
			names = append(names, u.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []api.Secret{{
		Kind: api.SecretPasswords, What: "the password hashes of " + shell.Some(names),
		Remedy: "change any password that could be guessed with scstore user passwd",
	}}
}

// openings says which hosts do not yet refuse everything that the disk of a removed host can present.
func openings(r cluster.Removal) (list []string) {
	for _, name := range r.Unaware {
		list = append(list, fmt.Sprintf("host %s does not answer, and accepts %s until it has reached another host", name, r.Host))
	}
	if r.ExposesAuthority && len(r.Untracked) > 0 {
		list = append(list, fmt.Sprintf("the disk of %s gives control of the cluster until these hosts of an earlier release are upgraded "+
			"or removed: %s", r.Host, shell.Some(r.Untracked)))
	}
	return list
}

// ReplaceAuthority replaces the cluster's certificate authority, and returns when all hosts use the new one.
func (m *Members) ReplaceAuthority(ctx context.Context, req api.ReplaceAuthority) (api.AuthorityReplacement, error) {
	ctx = retry.Ensure(ctx)
	out := api.AuthorityReplacement{DryRun: req.DryRun}
	err := m.Log.Read(ctx, meta.GroupNamespace, func(s *meta.State) { out.Certificates = certified(s.Accounts().Users()) })
	var done trust.Replacement
	record := sync.OnceFunc(func() { // The audit log gets the call itself only if it is not interrupted.
		m.Tell(ctx, api.Event{Kind: api.EventHost, Subject: "authority", Text: "the hosts are adopting a new certificate authority"})
	})
	if err == nil {
		done, err = m.Log.ReplaceAuthority(ctx, req.DryRun, func(laggards []trust.Laggard) {
			record()
			tellOf(ctx, laggards)
		})
	}
	if err != nil {
		return api.AuthorityReplacement{}, fmt.Errorf("replace the certificate authority: %w", err)
	}
	out.Fingerprint, out.Resumed = done.Fingerprint, done.Resumed
	return out, nil
}

// AuthorityFindings reports a replacement whose end no command has seen.
func (m *Members) AuthorityFindings() []api.Finding {
	pending := false
	if m.Log.View(meta.GroupNamespace, func(s *meta.State) { pending = s.Authority().Pending }) != nil || !pending {
		return nil
	}
	return []api.Finding{{
		Severity: api.SeverityWarning, Subject: "authority", Message: "a replacement of the certificate authority is not finished",
		Hint: "run scstore cluster replace-authority, which finishes it, and says what clients have to do",
	}}
}

// certified returns the users that have a client's certificate which has not expired.
func certified(users []accounts.User) []string {
	names, nowMs := []string{}, wallclock.Now().UnixMilli()
	valid := func(t accounts.Token) bool { return t.Kind == accounts.KindCertificate && t.ExpiresAtMs > nowMs }
	for _, u := range users {
		if slices.ContainsFunc(u.Tokens, valid) {
			names = append(names, u.Name)
		}
	}
	return names
}

// tellOf tells the user for which hosts the command waits.
func tellOf(ctx context.Context, laggards []trust.Laggard) {
	var parts []string
	for _, l := range laggards {
		if l.Reason != "" {
			l.Host += " (" + l.Reason + ")"
		}
		parts = append(parts, l.Host)
	}
	if len(parts) > 0 {
		retry.Tell(ctx, "these hosts to adopt the new authority: "+strings.Join(parts, ", "))
	}
}
