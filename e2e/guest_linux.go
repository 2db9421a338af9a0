package e2e

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

const (
	// kernelPackage depends on the latest kernel for virtual machines.
	kernelPackage = "linux-image-cloud-amd64"
	// fullKernelPackage is the same for real machines. It also has the drivers for SATA and e1000e.
	fullKernelPackage = "linux-image-amd64"
	// busybox provides every program of a guest, linked statically.
	busybox = "/bin/busybox"
)

// Kernel is a Debian kernel for virtual machines.
type Kernel struct {
	Root    string // folder of the unpacked package
	Path    string // of the kernel itself
	Release string
}

// FetchKernel returns the kernel in the folder cache. The first call downloads it there. The
// folder gets its name when it is complete.
func FetchKernel(ctx context.Context, cache string) (Kernel, error) {
	return fetchKernel(ctx, cache, kernelPackage)
}

// FetchFullKernel is FetchKernel for a larger kernel, with all drivers.
func FetchFullKernel(ctx context.Context, cache string) (Kernel, error) {
	return fetchKernel(ctx, cache, fullKernelPackage)
}

func fetchKernel(ctx context.Context, cache, meta string) (Kernel, error) {
	if _, err := os.Stat(cache); errors.Is(err, fs.ErrNotExist) {
		if err := downloadKernel(ctx, cache, meta); err != nil {
			return Kernel{}, fmt.Errorf("fetch the kernel: %w", err)
		}
	}
	kernels, err := filepath.Glob(filepath.Join(cache, "boot/vmlinuz-*"))
	if err != nil || len(kernels) != 1 {
		return Kernel{}, fmt.Errorf("find the kernel in %s: %d found (remove that folder to fetch it again)", cache, len(kernels))
	}
	return Kernel{Root: cache, Path: kernels[0], Release: strings.TrimPrefix(filepath.Base(kernels[0]), "vmlinuz-")}, nil
}

func downloadKernel(ctx context.Context, cache, meta string) error {
	depends := func() (string, error) { return Output(ctx, "apt-cache", "depends", meta) }
	text, err := depends()
	if err != nil || text == "" { // the package lists are missing
		if _, err := Output(ctx, "apt-get", "update", "-q"); err != nil {
			return err
		}
		if text, err = depends(); err != nil {
			return err
		}
	}
	name := regexp.MustCompile(`linux-image-[0-9]\S+`).FindString(text)
	if name == "" {
		return fmt.Errorf("%s depends on no kernel: %s", meta, text)
	}
	if err := os.MkdirAll(filepath.Dir(cache), 0o755); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(filepath.Dir(cache), "kernel-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }() // unless it has its name
	cmd := exec.CommandContext(ctx, "apt-get", "download", "-q", name)
	cmd.Dir = tmp
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("download %s: %w: %s", name, err, bytes.TrimSpace(out))
	}
	packages, err := filepath.Glob(filepath.Join(tmp, "*.deb"))
	if err != nil || len(packages) != 1 {
		return fmt.Errorf("download %s: %d files", name, len(packages))
	}
	for _, argv := range [][]string{
		{"dpkg", "-x", packages[0], tmp},
		{"depmod", "-b", tmp, strings.TrimSuffix(strings.TrimPrefix(name, "linux-image-"), "-unsigned")},
		{"rm", packages[0]},
	} {
		if _, err := Output(ctx, argv...); err != nil {
			return err
		}
	}
	if err := os.Rename(tmp, cache); err != nil && !errors.Is(err, fs.ErrExist) { // another process was faster
		return err
	}
	return nil
}

// MakeInitramfs writes an initramfs with busybox, the modules and what they need, in the
// folder /modules and in the order in which to load them, and an init.
func (k Kernel) MakeInitramfs(ctx context.Context, path, init string, modules ...string) error {
	if err := k.makeInitramfs(ctx, path, init, modules); err != nil {
		return fmt.Errorf("make the initramfs: %w", err)
	}
	return nil
}

func (k Kernel) makeInitramfs(ctx context.Context, path, init string, modules []string) error {
	dir := path + ".d"
	if err := MakeTree(ctx, dir, "init", init, "modules", "disk"); err != nil {
		return err
	}
	list, err := Output(ctx, append([]string{"modprobe", "-d", k.Root, "-S", k.Release, "--show-depends", "-a"}, modules...)...)
	if err != nil {
		return err
	}
	copied := map[string]bool{}
	for line := range strings.Lines(list) {
		module := strings.Fields(line) // insmod PATH
		if len(module) < 2 || module[0] != "insmod" || copied[module[1]] {
			continue // builtin, or needed twice
		}
		if err := copyFile(filepath.Join(dir, "modules", fmt.Sprintf("%02d.ko", len(copied))), module[1]); err != nil {
			return err
		}
		copied[module[1]] = true
	}
	return pack(ctx, dir, path)
}

// pack writes a folder as a compressed archive for the kernel.
func pack(ctx context.Context, dir, path string) error {
	var names bytes.Buffer
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		fmt.Fprintln(&names, name)
		return err
	})
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	packed, err := gzip.NewWriterLevel(file, gzip.BestSpeed)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "cpio", "--create", "--format=newc", "--quiet")
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = dir, &names, packed, os.Stderr
	return errors.Join(cmd.Run(), packed.Close(), file.Close())
}

// MakeTree creates a root folder with busybox under all its names, an init, and empty
// folders.
func MakeTree(ctx context.Context, dir, init, script string, folders ...string) error {
	for _, folder := range append(folders, "bin", "sbin", "dev", "proc", "run", "sys") {
		if err := os.MkdirAll(filepath.Join(dir, folder), 0o755); err != nil {
			return err
		}
	}
	if err := copyFile(filepath.Join(dir, "bin/busybox"), busybox); err != nil {
		return err
	}
	applets, err := Output(ctx, busybox, "--list")
	if err != nil {
		return err
	}
	for applet := range strings.FieldsSeq(applets) {
		if applet == "busybox" || applet == "init" {
			continue
		}
		if err := os.Symlink("busybox", filepath.Join(dir, "bin", applet)); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, init), []byte(script), 0o755)
}

// copyFile copies a file and makes it executable.
func copyFile(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o755)
	if err != nil {
		return errors.Join(err, in.Close())
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close(), in.Close())
}
