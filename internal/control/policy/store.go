package policy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/control"
)

// Log is what a Store needs of the cluster.
type Log struct {
	cluster.Log
	// MakeFolder returns the folder with a path as in Holder, and creates it if necessary.
	MakeFolder func(ctx context.Context, path string) (scstore.VolumeID, error)
}

// Store reads and changes the policies of one kind.
type Store[T any] struct {
	log    Log
	tags   []meta.SettingTag
	read   func(s *meta.State, record scstore.VolumeID) (T, bool)
	decode func(string) (T, bool) // nil if the policy has several fields
	cached atomic.Pointer[cachedTree[T]]
}

type cachedTree[T any] struct {
	Tree[T]
	applied uint64
}

// NewStore returns the store of a policy that has one field. decode returns false for a value that this release cannot
// carry out, which then counts as none.
func NewStore[T any](log Log, tag meta.SettingTag, decode func(string) (T, bool)) *Store[T] {
	read := func(s *meta.State, record scstore.VolumeID) (T, bool) { return decode(s.Settings().Value(record, tag)) }
	return &Store[T]{log: log, tags: []meta.SettingTag{tag}, read: read, decode: decode}
}

// NewStoreOfFields returns the store of a policy that has several fields. read is called for each record that has any.
func NewStoreOfFields[T any](log Log, tags []meta.SettingTag, read func(s *meta.State, record scstore.VolumeID) (T, bool)) *Store[T] {
	return &Store[T]{log: log, tags: tags, read: read}
}

// Tree returns the policies as this host has applied them.
func (st *Store[T]) Tree() Tree[T] {
	cached := st.cached.Load()
	control.View(st.log, meta.GroupNamespace, func(s *meta.State) {
		if cached == nil || cached.applied != s.Applied() {
			cached = &cachedTree[T]{st.treeIn(s), s.Applied()}
			st.cached.Store(cached)
		}
	})
	if cached == nil {
		return Tree[T]{}
	}
	return cached.Tree
}

// TreeWith is Tree with the policies of further volumes. Precondition: the policy has one field.
func (st *Store[T]) TreeWith(more Records) Tree[T] {
	t := st.Tree()
	for id, fields := range more {
		if p, ok := st.decode(fields[st.tags[0]]); ok && fields[st.tags[0]] != "" {
			t = t.With(Holder{Volume: id}, p)
		}
	}
	return t
}

func (st *Store[T]) treeIn(s *meta.State) (t Tree[T]) {
	for _, record := range s.Settings().All() {
		if !slices.ContainsFunc(st.tags, func(tag meta.SettingTag) bool { return s.Settings().Value(record, tag) != "" }) {
			continue
		}
		p, ok := st.read(s, record)
		if !ok {
			continue
		}
		if _, isFolder := s.Parent(record); !isFolder {
			t.put(Holder{Volume: record}, p)
		} else if path, named := s.Path(record); named {
			t.put(Folder(path), p)
		}
	}
	return t
}

// Entry is a policy with the name of its holder.
type Entry[T any] struct {
	Name   string // that of a folder ends with a slash
	Policy T
}

// List returns the policies of all folders and of the volumes that have a name, by name.
func (st *Store[T]) List() (list []Entry[T]) {
	t := st.Tree()
	control.View(st.log, meta.GroupNamespace, func(s *meta.State) {
		for h, p := range t.All() {
			if h.IsFolder() {
				list = append(list, Entry[T]{h.FolderName(), p})
			} else if path, named := s.Path(h.Volume); named {
				list = append(list, Entry[T]{path, p})
			}
		}
	})
	slices.SortFunc(list, func(a, b Entry[T]) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// WouldCreate reports whether a holder is a folder that does not exist yet, and so may be mistyped.
func (st *Store[T]) WouldCreate(h Holder) (yes bool) {
	control.View(st.log, meta.GroupNamespace, func(s *meta.State) {
		_, _, missing := s.Resolve(strings.TrimSuffix(h.Folder, "/"))
		yes = h.IsFolder() && missing != nil
	})
	return yes
}

// Set stores the encoded policy of a holder. The empty value removes it.
func (st *Store[T]) Set(ctx context.Context, h Holder, value string) error {
	return st.SetFields(ctx, h, meta.Setting{Tag: st.tags[0], Value: value})
}

// SetFields changes fields of a holder, one after the other. It first creates a folder that does not exist, so a crash
// in between leaves an empty folder.
func (st *Store[T]) SetFields(ctx context.Context, h Holder, fields ...meta.Setting) (err error) {
	record := h.Volume
	if h.IsFolder() {
		if record, err = st.log.MakeFolder(ctx, h.Folder); err != nil {
			return err
		}
	}
	for _, field := range fields {
		if _, err := st.log.Propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: record, Field: field}); err != nil {
			return err
		}
	}
	return nil
}

// FindFolder returns the holder for a folder that a user has named. The folder need not exist. Errors: ErrInvalid.
func FindFolder(log cluster.State, name string) (h Holder, err error) {
	notAName := fmt.Errorf("it is not the name of a folder: %w", scstore.ErrInvalid)
	path, endsWithSlash := strings.CutSuffix(name, "/")
	if !endsWithSlash {
		return h, scstore.Hint(notAName, "end the folder's name with a slash: %s", shell.Quote(name+"/"))
	}
	odd := func(part string) bool { return part == "" || part == "." || part == ".." }
	if path != "" && slices.ContainsFunc(strings.Split(path, "/"), odd) {
		return h, scstore.Hint(notAName, "write a folder such as prod/db/, or / for the whole cluster")
	}
	control.View(log, meta.GroupNamespace, func(s *meta.State) {
		if inode, _, missing := s.Resolve(path); missing == nil && inode.Type != scstore.FileFolder {
			err = scstore.Hint(fmt.Errorf("it is not a folder: %w", scstore.ErrInvalid), "leave out the slash to name that volume")
		}
	})
	return Folder(path), err
}

// NotSet returns the error for removing a policy that a holder does not have. command is the CLI's word for the policy.
func NotSet(command string) error {
	return scstore.Hint(fmt.Errorf("it has no policy of its own: %w", scstore.ErrNotFound), "list the policies with scstore %s ls", command)
}
