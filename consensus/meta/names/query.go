package names

import (
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Entry is a name in a folder, with its inode.
type Entry struct {
	Name  string
	Inode scstore.Inode
}

// Inode returns an inode, which may have no name any more.
func (s *State) Inode(id scstore.VolumeID) (scstore.Inode, bool) {
	if n := s.tree.nodes[id]; n != nil {
		return n.Inode, true
	}
	return scstore.Inode{}, false
}

// Parent returns the folder that contains a folder; that of the root is the root.
func (s *State) Parent(folder scstore.VolumeID) (parent scstore.VolumeID, ok bool) {
	n := s.tree.nodes[folder]
	if n == nil || n.Type != scstore.FileFolder {
		return parent, false
	}
	return n.folder, true
}

// FolderOf returns a folder in which a file has a name. If it has several, hosts may answer differently, so no
// operation may depend on it.
func (s *State) FolderOf(id scstore.VolumeID) (folder scstore.VolumeID, ok bool) {
	n := s.tree.nodes[id]
	if n == nil || n.Links == 0 {
		return folder, false
	}
	if n.name != "" {
		return n.folder, true
	}
	s.tree.names.Scan(func(e dirent) bool { // it has lost its latest name, and keeps an older one
		folder, ok = e.folder, e.node == n
		return !ok
	})
	return folder, ok
}

// Inodes returns how many inodes there are.
func (s *State) Inodes() int { return len(s.tree.nodes) }

// HasRoom reports whether so many new files with names of any length fit.
func (s *State) HasRoom(files int) bool {
	return len(s.tree.nodes)+files <= MaxInodes && s.tree.names.Len()+files <= MaxNames && !s.tree.full(files*maxNameBytes)
}

// Child returns the inode with this name in a folder. Errors: ErrNotFound; ENOTDIR.
func (s *State) Child(folder scstore.VolumeID, name string) (scstore.Inode, error) {
	f, code := s.tree.open(folder)
	if f == nil {
		return scstore.Inode{}, subject.Result{Code: code}.Err()
	}
	if n := s.tree.child(f, name); n != nil {
		return n.Inode, nil
	}
	return scstore.Inode{}, subject.Result{Code: subject.CodeNoName}.Err()
}

// Resolve returns the inode at a path from the root, and its folder. "" is the root. It does
// not follow symbolic links. Errors: as Child.
func (s *State) Resolve(path string) (inode scstore.Inode, folder scstore.VolumeID, err error) {
	inode, _ = s.Inode(scstore.RootFolder)
	folder = scstore.RootFolder
	if path == "" {
		return inode, folder, nil
	}
	for name := range strings.SplitSeq(path, "/") {
		folder = inode.ID
		if inode, err = s.Child(folder, name); err != nil {
			return scstore.Inode{}, folder, err
		}
	}
	return inode, folder, nil
}

// List returns the next entries of a folder after the name after, at most limit, in byte
// order. "" starts from the beginning. Errors: as Child.
func (s *State) List(folder scstore.VolumeID, after string, limit int) ([]Entry, error) {
	f, code := s.tree.open(folder)
	if f == nil {
		return nil, subject.Result{Code: code}.Err()
	}
	var list []Entry
	s.tree.names.Ascend(dirent{folder: folder, name: after}, func(e dirent) bool {
		if e.folder != folder || len(list) == limit {
			return false
		}
		if e.name != after {
			list = append(list, Entry{Name: e.name, Inode: e.node.Inode})
		}
		return true
	})
	return list, nil
}

// Files calls f for each name of a regular file, with its path, by folder and name. A file
// with several names is passed once for each.
func (s *State) Files(f func(path string, inode scstore.Inode)) {
	if s.tree.nodes[scstore.RootFolder] != nil {
		s.tree.walk(scstore.RootFolder, "", f)
	}
}

// Path returns the path of a file or folder from the root. A file with several names has the
// first that Files passes. ok is false if there is none.
func (s *State) Path(id scstore.VolumeID) (path string, ok bool) {
	n := s.tree.nodes[id]
	if n == nil || n.Links == 0 {
		return "", false
	}
	if n.Type != scstore.FileFolder && (n.Links > 1 || n.name == "") {
		s.Files(func(each string, inode scstore.Inode) {
			if inode.ID == id && !ok {
				path, ok = each, true
			}
		})
		return path, ok
	}
	for ; n.ID != scstore.RootFolder; n = s.tree.nodes[n.folder] {
		path = "/" + n.name + path
	}
	return strings.TrimPrefix(path, "/"), true
}

func (t *tree) walk(folder scstore.VolumeID, prefix string, f func(string, scstore.Inode)) {
	t.names.Ascend(dirent{folder: folder}, func(e dirent) bool {
		switch {
		case e.folder != folder:
			return false
		case e.node.Type == scstore.FileFolder:
			t.walk(e.node.ID, prefix+e.name+"/", f)
		case e.node.Type == scstore.FileRegular:
			f(prefix+e.name, e.node.Inode)
		}
		return true
	})
}

// Xattr returns the value of an extended attribute.
func (s *State) Xattr(id scstore.VolumeID, name string) (value string, ok bool) {
	if n := s.tree.nodes[id]; n != nil {
		if x, _ := subject.Find(n.xattrs, name, compareXattr); x != nil {
			return x.Value, true
		}
	}
	return "", false
}

// Xattrs returns the names of an inode's extended attributes.
func (s *State) Xattrs(id scstore.VolumeID) (names []string) {
	if n := s.tree.nodes[id]; n != nil {
		for _, x := range n.xattrs {
			names = append(names, x.Name)
		}
	}
	return names
}

// Contents returns the volumes with the content of regular files that have a name.
func (s *State) Contents() subject.Tally { return s.tree.contents }
