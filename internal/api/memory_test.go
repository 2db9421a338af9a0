package api_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// memory is a Service over maps: enough of one to see what crosses the interface.
// If fail is set, every method returns it.
type memory struct {
	api.VMService // nil: the tests of the host have real ones
	api.Accounts  // nil, too
	api.Scheduling
	api.Protecting
	api.FailingOver
	api.Limiting
	api.Histories
	api.Undeleting
	api.Drilling
	api.Backups
	api.Charting
	api.Announcing
	api.Using
	api.LibvirtService
	api.Outside  // as well
	api.AuditLog // nil: those that need events have their own

	mu      sync.Mutex
	volumes map[string]api.Volume
	content map[string][]byte
	aborted int
	begun   int
	fail    error
	failAt  int64         // a write at or beyond this offset fails with ErrNoSpace, if it is not 0
	readErr func() error  // gives the error of a read beyond failAt; nil: ErrCorrupt
	began   chan struct{} // gets a token for each import that begins, if it is not nil
	placed  api.Placement // argument of SetPlacement
	mounted string
	claimed string        // who claimed which file for whom
	changed []api.Range   // result of Diff
	block   chan struct{} // Doctor waits for it or for its context, if it is not nil
}

func newMemory() *memory {
	return &memory{volumes: map[string]api.Volume{}, content: map[string][]byte{}}
}

func (m *memory) List(_ context.Context, kind api.Kind) ([]api.Volume, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []api.Volume
	for _, v := range m.volumes {
		if v.Kind == kind {
			out = append(out, v)
		}
	}
	slices.SortFunc(out, func(a, b api.Volume) int { return strings.Compare(a.Name, b.Name) })
	return out, m.fail
}

func (m *memory) Get(_ context.Context, kind api.Kind, name string) (api.Volume, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v, ok := m.volumes[name]
	if !ok || v.Kind != kind {
		return v, fmt.Errorf("%s %q: %w", kind, name, scstore.ErrNotFound)
	}
	return v, m.fail
}

func (m *memory) CreateVolume(_ context.Context, req api.CreateVolume) (api.Volume, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail != nil {
		return api.Volume{}, m.fail
	}
	v := api.Volume{Name: req.Name, Kind: api.KindVolume, ID: scstore.VolumeID{1}, SizeBytes: req.SizeBytes, Base: req.From}
	m.volumes[req.Name] = v
	m.content[req.Name] = make([]byte, req.SizeBytes)
	return v, nil
}

func (m *memory) CreateSnapshot(_ context.Context, name string, progress func(done, total int64)) (api.Volume, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail != nil {
		return api.Volume{}, m.fail
	}
	progress(1, 2)
	v := m.volumes[strings.Split(name, "@")[0]]
	v.Name, v.Kind = name, api.KindSnapshot
	return v, nil
}

func (m *memory) Flatten(_ context.Context, name string, o api.FlattenOptions, progress func(done, total int64)) (api.Flatten, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	progress(1, 2)
	return api.Flatten{Volume: name, HadBase: true, CopiedBytes: 4096, DryRun: o.DryRun}, m.fail
}

func (m *memory) Rollback(_ context.Context, name string, o api.RemoveOptions, progress func(done, total int64)) (api.Rollback, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	progress(1, 2)
	return api.Rollback{Snapshot: name, LostBytes: 4096, DryRun: o.DryRun}, m.fail
}

func (m *memory) Rename(ctx context.Context, kind api.Kind, name, to string) (api.Volume, error) {
	v, err := m.Get(ctx, kind, name)
	if err != nil {
		return api.Volume{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.volumes, name)
	v.Name = to
	m.volumes[to] = v
	return v, nil
}

func (m *memory) PreviewRename(ctx context.Context, kind api.Kind, name, _ string) (api.Volume, error) {
	return m.Get(ctx, kind, name)
}

func (m *memory) Diff(ctx context.Context, name, _ string, _ int64) (api.Diff, error) {
	_, err := m.Get(ctx, api.KindVolume, name)
	return api.Diff{Ranges: m.changed}, err
}

func (m *memory) Resize(ctx context.Context, name string, sizeBytes int64) (api.Volume, error) {
	v, err := m.Get(ctx, api.KindVolume, name)
	if err != nil {
		return api.Volume{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	v.SizeBytes = sizeBytes
	m.volumes[name] = v
	return v, nil
}

func (m *memory) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	v, err := m.Get(ctx, kind, name)
	if err != nil {
		return api.Removal{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !o.DryRun {
		delete(m.volumes, name)
	}
	closed := 0
	if o.Force {
		closed = 3
	}
	return api.Removal{Volume: v, DryRun: o.DryRun, ClosedConns: closed}, nil
}

func (m *memory) BeginImport(_ context.Context, name, _ string, size int64) (api.Import, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail != nil {
		return nil, m.fail
	}
	m.begun++
	if m.began != nil {
		m.began <- struct{}{}
	}
	return &memoryImport{m: m, name: name, data: make([]byte, size)}, nil
}

type memoryImport struct {
	m    *memory
	name string
	data []byte
}

func (i *memoryImport) WriteAt(p []byte, off int64) error {
	if i.m.failAt > 0 && off >= i.m.failAt {
		return fmt.Errorf("write at %d: %w", off, scstore.ErrNoSpace)
	}
	copy(i.data[off:], p)
	return nil
}

func (i *memoryImport) Zero(off, length int64) error {
	clear(i.data[off : off+length])
	return nil
}

func (i *memoryImport) Commit(context.Context) (api.Volume, error) {
	i.m.mu.Lock()
	defer i.m.mu.Unlock()
	v := api.Volume{Name: i.name, Kind: api.KindImage, SizeBytes: int64(len(i.data))}
	i.m.volumes[i.name], i.m.content[i.name] = v, i.data
	return v, nil
}

func (i *memoryImport) Abort() error {
	i.m.mu.Lock()
	defer i.m.mu.Unlock()
	i.m.aborted++
	return nil
}

func (m *memory) OpenSource(ctx context.Context, kind api.Kind, name string) (api.Source, error) {
	if _, err := m.Get(ctx, kind, name); err != nil {
		return nil, err
	}
	return &memorySource{m.content[name], m.failAt, m.readErr}, nil
}

type memorySource struct {
	data   []byte
	failAt int64
	err    func() error
}

func (s *memorySource) Size() int64 { return int64(len(s.data)) }

func (s *memorySource) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	if s.failAt > 0 && off+int64(len(p)) > s.failAt {
		if s.err != nil {
			return holes, s.err()
		}
		return holes, scstore.Hint(fmt.Errorf("read at %d: %w", off, scstore.ErrCorrupt), "repair it")
	}
	copy(p, s.data[off:])
	ranges, err := s.Status(off, int64(len(p)), nil)
	for _, r := range ranges {
		if r.State == scstore.RangeHole {
			holes = append(holes, r)
		}
	}
	return holes, err
}

func (s *memorySource) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	for at := off; at < off+length; at += scstore.BlockSize {
		end := min(at+scstore.BlockSize, off+length)
		state := scstore.RangeHole
		if strings.Trim(string(s.data[at:end]), "\x00") != "" {
			state = scstore.RangeData
		}
		if n := len(dst); n > 0 && dst[n-1].State == state {
			dst[n-1].Length += end - at
			continue
		}
		dst = append(dst, scstore.Range{Offset: at, Length: end - at, State: state})
	}
	return dst, nil
}

func (s *memorySource) Close() error { return nil }

func (m *memory) Status(context.Context) (api.Status, error) {
	return api.Status{Version: "test", Volumes: len(m.volumes)}, m.fail
}

func (m *memory) NBD(context.Context) (api.NBD, error) {
	return api.NBD{Address: "unix:/x", Exports: []api.NBDExport{}}, m.fail
}

func (m *memory) GC(context.Context, func(done, total int64)) (api.GC, error) {
	return api.GC{FreedBytes: 3, DiskFreeBytes: 4}, m.fail
}

func (m *memory) Space(context.Context, api.SpaceQuery) (api.Space, error) {
	return api.Space{}, m.fail
}

func (m *memory) Traffic(context.Context) ([]api.VolumeTraffic, error) { return nil, m.fail }

func (m *memory) Scrub(ctx context.Context, _ api.Scrub, progress func(done, total int64)) (api.Report, error) {
	return m.Doctor(ctx, progress)
}

func (m *memory) Doctor(ctx context.Context, progress func(done, total int64)) (api.Report, error) {
	if m.block != nil {
		select {
		case <-m.block:
		case <-ctx.Done():
			return api.Report{}, context.Cause(ctx)
		}
	}
	progress(1, 2)
	return api.Report{VerifiedBytes: 2, Findings: []api.Finding{{Severity: api.SeverityWarning, Message: "m"}}}, m.fail
}

func (m *memory) Mount(_ context.Context, dir, _ string) (api.Mount, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mounted = dir
	return api.Mount{Dir: dir}, m.fail
}

func (m *memory) Unmount(_ context.Context, dir string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mounted != dir {
		return fmt.Errorf("unmount %s: %w", dir, scstore.ErrNotFound)
	}
	m.mounted = ""
	return m.fail
}

// recordIDs are the ids that NameOf knows, with the names.
var recordIDs = map[string]string{"11111111111111111111111111111111": "prod/web1"}

func (m *memory) NameOf(_ context.Context, _ api.Record, id string) string {
	volume, snapshot, isSnapshot := strings.Cut(id, "@")
	name, ok := recordIDs[volume]
	switch {
	case !ok:
		return id
	case isSnapshot:
		return name + "@" + snapshot
	}
	return name
}

// Known knows clients whose certificate is for bob.
func (m *memory) Known(ctx context.Context, client *tls.ConnectionState, _ string) (context.Context, error) {
	if len(client.PeerCertificates) == 0 || client.PeerCertificates[0].Subject.CommonName != "bob" {
		return ctx, fmt.Errorf("who is it: %w", scstore.ErrDenied)
	}
	return caller.With(ctx, "bob"), nil
}

func (m *memory) Certify(_ context.Context, account string, req api.NewCertificate) (api.Certificate, error) {
	request, err := x509.ParseCertificateRequest(req.Request)
	if err != nil {
		return api.Certificate{}, err
	}
	return api.Certificate{Account: request.Subject.CommonName, Certificate: account}, m.fail
}

func (m *memory) Claim(ctx context.Context, id scstore.VolumeID) error {
	host, _ := caller.Host(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.claimed = fmt.Sprintf("%s by %s for %s", id, host, caller.Of(ctx))
	return m.fail
}

func (m *memory) Publish(_ context.Context, id scstore.VolumeID) (api.Published, error) {
	return api.Published{Content: id == scstore.VolumeID{1}}, m.fail
}

func (m *memory) LogEnds() string { return "1:20 2:5" }
