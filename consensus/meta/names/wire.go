package names

import (
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

func (o Make) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Folder[:])
	subject.Text(c, &o.Name, maxNameBytes)
	c.Fixed(o.Inode.ID[:])
	wireNew(c, &o.Inode)
	subject.Number(c, &o.AtNs)
	return o
}

// wireNew walks what an inode is made with.
func wireNew(c *subject.Codec, n *scstore.Inode) {
	subject.Octet(c, &n.Type)
	subject.Short(c, &n.Mode)
	subject.Word(c, &n.UID)
	subject.Word(c, &n.GID)
	subject.Word(c, &n.Device)
	subject.Number(c, &n.SizeBytes)
	subject.Number(c, &n.Group)
	subject.Text(c, &n.Target, MaxTargetBytes)
}

func (o Link) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Folder[:])
	subject.Text(c, &o.Name, maxNameBytes)
	c.Fixed(o.ID[:])
	subject.Number(c, &o.AtNs)
	return o
}

func (o Unlink) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Folder[:])
	subject.Text(c, &o.Name, maxNameBytes)
	c.Fixed(o.ID[:])
	c.Flag(&o.IsDir)
	c.Flag(&o.Open)
	subject.Number(c, &o.AtNs)
	return o
}

func (o Rename) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Folder[:])
	subject.Text(c, &o.Name, maxNameBytes)
	c.Fixed(o.ToFolder[:])
	subject.Text(c, &o.ToName, maxNameBytes)
	subject.Octet(c, &o.Flags)
	c.Flag(&o.Open)
	subject.Number(c, &o.AtNs)
	return o
}

func (o Relink) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Number(c, &o.From)
	subject.Number(c, &o.To)
	return o
}

func (o SetAttr) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Octet(c, &o.Set)
	subject.Short(c, &o.Mode)
	subject.Word(c, &o.UID)
	subject.Word(c, &o.GID)
	subject.Number(c, &o.SizeBytes)
	subject.Number(c, &o.AtimeNs)
	subject.Number(c, &o.MtimeNs)
	subject.Number(c, &o.AtNs)
	return o
}

func (o SetXattr) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Name, MaxXattrName)
	subject.Text(c, &o.Value, MaxXattrBytes)
	subject.Octet(c, &o.Flags)
	subject.Number(c, &o.AtNs)
	return o
}

func (o RemoveXattr) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Text(c, &o.Name, MaxXattrName)
	subject.Number(c, &o.AtNs)
	return o
}

func (o Wrote) wire(c *subject.Codec) subject.Op {
	subject.List(c, &o.Files, MaxWritten, func(c *subject.Codec, f *Written) {
		c.Fixed(f.ID[:])
		subject.Number(c, &f.SizeBytes)
		subject.Number(c, &f.MtimeNs)
	})
	return o
}

func (o KeepOpen) wire(c *subject.Codec) subject.Op {
	c.Flag(&o.Closed)
	subject.List(c, &o.IDs, MaxWritten, subject.WireVolumeID)
	return o
}

func (n *node) wire(c *subject.Codec) {
	c.Fixed(n.ID[:])
	wireNew(c, &n.Inode)
	subject.Word(c, &n.Links)
	subject.Number(c, &n.AtimeNs)
	subject.Number(c, &n.MtimeNs)
	subject.Number(c, &n.CtimeNs)
	subject.List(c, &n.xattrs, MaxXattrBytes, func(c *subject.Codec, x *xattr) {
		subject.Text(c, &x.Name, MaxXattrName)
		subject.Text(c, &x.Value, MaxXattrBytes)
	})
}

// wire walks inodes, names by folder, and orphans. Where a folder lies follows from the
// names.
func (t *tree) wire(c *subject.Codec) {
	subject.Table(c, t.nodes, MaxInodes, subject.CompareBytes[scstore.VolumeID], func(n *node) scstore.VolumeID { return n.ID }, func(c *subject.Codec, n *node) { n.wire(c) })
	n := c.Length(t.names.Len(), MaxNames)
	if c.Mode == subject.Reading {
		t.read(c, n)
	} else {
		t.names.Scan(func(e dirent) bool {
			c.Fixed(e.folder[:])
			subject.Text(c, &e.name, maxNameBytes)
			c.Fixed(e.node.ID[:])
			return true
		})
	}
	subject.Table(c, t.orphans, MaxInodes, subject.CompareBytes[scstore.VolumeID], func(o *orphan) scstore.VolumeID { return o.ID }, func(c *subject.Codec, o *orphan) {
		c.Fixed(o.ID[:])
		subject.Number(c, &o.LeaseMs)
		subject.Number(c, &o.Renewal)
	})
}

// read reads n names and derives what follows from them.
func (t *tree) read(c *subject.Codec, n int) {
	var last dirent
	for i := range n {
		var e dirent
		var id scstore.VolumeID
		c.Fixed(e.folder[:])
		subject.Text(c, &e.name, maxNameBytes)
		c.Fixed(id[:])
		e.node = t.nodes[id]
		if c.Failed || e.node == nil || i > 0 && !lessDirent(last, e) {
			c.Failed = true
			return
		}
		e.node.folder, e.node.name = e.folder, e.name
		t.names.Load(e)
		t.texts += len(e.name)
		last = e
	}
	if root := t.nodes[scstore.RootFolder]; root != nil {
		root.folder = scstore.RootFolder
	}
	for _, n := range t.nodes {
		t.texts += n.textBytes()
		t.tally(n, 1)
	}
}

// counts are the names of a node, and the folders in it.
type counts struct{ names, folders uint32 }

// Check says what is wrong with the tree (I1, I2).
func (s Subject) Check() error {
	t := &s.tree
	root := t.nodes[scstore.RootFolder]
	if (root != nil) != (s.group.ID == subject.GroupNamespace) || root != nil && root.Type != scstore.FileFolder {
		return subject.Corruptf("group %d and the root of the names", s.group.ID)
	}
	walk := tree{}
	texts, count := 0, map[scstore.VolumeID]counts{}
	var bad error
	t.names.Scan(func(e dirent) bool {
		folder, code := t.open(e.folder)
		if code != subject.CodeOK || t.nodes[e.node.ID] != e.node || e.node == root || validateEntryName(e.name) != nil {
			bad = subject.Corruptf("name %q in %v", e.name, e.folder)
			return false
		}
		texts += len(e.name)
		n := count[e.node.ID]
		n.names++
		count[e.node.ID] = n
		if e.node.Type == scstore.FileFolder {
			n = count[folder.ID]
			n.folders++
			count[folder.ID] = n
		}
		return true
	})
	if bad != nil {
		return bad
	}
	for id, n := range t.nodes {
		texts += n.textBytes()
		walk.tally(n, 1)
		if n.ID != id || !s.xattrsFit(n, 0, 0) || !t.wellFormed(n, count[id]) {
			return subject.Corruptf("inode %v: %+v", id, n.Inode)
		}
	}
	for id, o := range t.orphans {
		if n := t.nodes[id]; n == nil || n.Links != 0 || o.ID != id {
			return subject.Corruptf("orphan %v", id)
		}
		if err := s.group.CheckLease(o.LeaseMs, o.Renewal); err != nil {
			return err
		}
	}
	if texts != t.texts || walk.contents != t.contents {
		return subject.Corruptf("texts of %d bytes, files with content %v; counted as %d, %v", texts, walk.contents, t.texts, t.contents)
	}
	return t.checkLoops()
}

// wellFormed reports whether an inode could have been made, and has the links that it says.
func (t *tree) wellFormed(n *node, c counts) bool {
	made := Make{Folder: scstore.RootFolder, Name: "x", Inode: n.Inode}
	if made.validate() != nil || (n.Links == 0) != (t.orphans[n.ID] != nil) ||
		!subject.Rising(n.xattrs, func(a, b xattr) int { return strings.Compare(a.Name, b.Name) }) {
		return false
	}
	for _, x := range n.xattrs {
		if validateXattr(x.Name) != nil {
			return false
		}
	}
	switch {
	case n.Links == 0:
		return c == counts{}
	case n.Type != scstore.FileFolder:
		return n.Links == c.names
	}
	named := uint32(1)
	if n.ID == scstore.RootFolder {
		named = 0
	}
	return c.names == named && n.Links == c.folders+newFolderLinks
}

// checkLoops checks that each folder lies below the root.
func (t *tree) checkLoops() error {
	below := map[*node]bool{t.nodes[scstore.RootFolder]: true}
	var path []*node
	for _, n := range t.nodes {
		if n.Type != scstore.FileFolder || n.Links == 0 {
			continue
		}
		path = path[:0]
		for ; !below[n]; n = t.nodes[n.folder] {
			if len(path) > len(t.nodes) {
				return subject.Corruptf("folder %v lies in itself", n.ID)
			}
			path = append(path, n)
		}
		for _, known := range path {
			below[known] = true
		}
	}
	return nil
}
