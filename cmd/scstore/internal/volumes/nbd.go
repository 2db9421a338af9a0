package volumes

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// reconnectDelay is for how long, in seconds, qemu delays a guest's requests while the host
// is away. After that they fail.
const reconnectDelay = 300

// NewNBD returns the command "scstore nbd" with its subcommands.
func NewNBD(e *cli.Env) *cobra.Command {
	return cli.Group("nbd", "list NBD exports, print their URLs, attach them, issue client certificates",
		newNBDList(e), newNBDURL(e), newNBDAttach(e), newNBDCertificate(e))
}

func newNBDList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the exports",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			n, err := c.NBD(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(n, func(w io.Writer) {
				fmt.Fprintln(w, "NAME\tSIZE\tACCESS\tCONNECTIONS\tURL")
				for _, x := range n.Exports {
					fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\n", x.Name, show.Size(x.SizeBytes), access(x), x.Connections, x.URL)
				}
			})
		}),
	}
}

func access(x api.NBDExport) string {
	if x.ReadOnly {
		return "read"
	}
	return "read, write"
}

func newNBDURL(e *cli.Env) *cobra.Command {
	qemu, xml, folder, target := false, false, "", ""
	cmd := &cobra.Command{
		Use:   "url NAME",
		Short: "print the NBD URL of a volume or an image",
		Long: `Print the NBD URL of a volume or an image, for qemu-img, nbdcopy, nbdinfo,
fio and others. nbd-client takes no URL; give it the socket and the name.

With --qemu, print the options that attach it to a VM, quoted for a shell. Paste them,
or have the shell read them:

  eval "qemu-system-x86_64 ... $(scstore nbd url NAME --qemu)"

With --tls DIR, the output is for a remote machine that has a client certificate in DIR (see
scstore nbd certificate). qemu-img does not accept nbds URLs; give it the QEMU options
instead.

With --libvirt, print the <disk> element for a domain (see scstore libvirt setup). For the
next ten minutes, that disk can also be added to a domain that is running on this host.`,
		Args: cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if xml && (qemu || folder != "") || !xml && cmd.Flags().Changed("target") {
				return cli.UsageError(cmd, "--target needs --libvirt, which takes neither --qemu nor --tls")
			}
			n, x, err := findExport(cmd.Context(), c, args[0])
			switch {
			case err != nil:
				return err
			case xml:
				return printDiskXML(cmd.Context(), e, c, n, x, target)
			}
			return printURL(e, n, x, qemu, folder)
		}),
	}
	cmd.Flags().BoolVar(&qemu, "qemu", false, "print the -blockdev and -device options of qemu instead")
	cmd.Flags().BoolVar(&xml, "libvirt", false, "print the <disk> element for libvirt instead")
	cmd.Flags().StringVar(&target, "target", "vda", "with --libvirt, the disk's name in the domain: vdb for a second disk, sda for SCSI")
	cmd.Flags().StringVar(&folder, "tls", "", "connect with TLS, using the client certificate in this directory")
	return cmd
}

// findExport returns the export with a name or an id, and the list that has it.
func findExport(ctx context.Context, c *api.Client, name string) (api.NBD, api.NBDExport, error) {
	n, err := c.NBD(ctx)
	if err != nil {
		return n, api.NBDExport{}, err
	}
	for _, x := range n.Exports {
		if x.Name == name || x.ID == name {
			return n, x, nil
		}
	}
	return n, api.NBDExport{}, scstore.Hint(fmt.Errorf("export %q: %w", name, scstore.ErrNotFound), "list the names with scstore nbd ls")
}

// printURL prints how to reach an export. folder has the certificate of a client with TLS; empty:
// without.
func printURL(e *cli.Env, n api.NBD, x api.NBDExport, qemu bool, folder string) error {
	if folder != "" {
		if n.AddressTLS == "" {
			return scstore.Hint(fmt.Errorf("the host has no NBD address with TLS: %w", scstore.ErrNotFound),
				"%s", shell.Host().RestartWith("nbd", "nbds://HOST:PORT"))
		}
		var err error
		folder, err = filepath.Abs(folder)
		if err != nil {
			return fmt.Errorf("--tls %q: %w", folder, err)
		}
		escaped := strings.ReplaceAll(url.QueryEscape(folder), "+", "%20") // a plus sign stands for itself there
		n.Address, x.URL = n.AddressTLS, x.URLTLS+"?tls-certificates="+escaped
	}
	if !qemu {
		return e.Print(x, func(w io.Writer) { fmt.Fprintln(w, x.URL) })
	}
	options, err := qemuOptions(n.Address, x, folder)
	if err != nil {
		return err
	}
	return e.Print(struct {
		Options []string `json:"options"`
	}{options}, func(w io.Writer) { fmt.Fprintln(w, strings.Join(shell.QuoteAll(options), " ")) })
}

// qemuOptions returns the arguments that attach an export to a QEMU VM. folder is as for printURL.
func qemuOptions(address string, x api.NBDExport, folder string) ([]string, error) {
	addr, err := api.ParseAddr(address)
	if err != nil {
		return nil, err
	}
	server := "server.type=unix,server.path=" + show.QEMUValue(addr.Address)
	if addr.Network == "tcp" {
		i := strings.LastIndexByte(addr.Address, ':')
		host := strings.Trim(addr.Address[:i], "[]")
		server = "server.type=inet,server.host=" + show.QEMUValue(host) + ",server.port=" + addr.Address[i+1:]
	}
	node := nodeName(x.Name)
	blockdev := fmt.Sprintf("driver=nbd,node-name=%s,%s,export=%s,reconnect-delay=%d,discard=unmap",
		node, server, show.QEMUValue(x.Name), reconnectDelay)
	if x.ReadOnly {
		blockdev += ",read-only=on"
	}
	var options []string
	if folder != "" {
		blockdev += ",tls-creds=tls-" + node
		options = []string{"-object", "tls-creds-x509,id=tls-" + node + ",endpoint=client,dir=" + show.QEMUValue(folder)}
	}
	return append(options, "-blockdev", blockdev, "-device", "virtio-blk-pci,drive="+node), nil
}

// maxNodeName is the longest name for a node of QEMU's block layer.
const maxNodeName = 31

// nodeName derives a name of letters, digits and dashes: the end of the disk's name, and a
// checksum of the whole name, which distinguishes disks with similar names.
func nodeName(name string) string {
	clean := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' {
			return r
		}
		return '-'
	}, name)
	sum := fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(name)))
	return "scs-" + clean[max(0, len(clean)-(maxNodeName-len("scs-")-len(sum))):] + sum
}
