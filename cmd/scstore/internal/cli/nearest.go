package cli

import (
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"scstore"
)

// synonyms are words of other programs for the names of commands here.
var synonyms = [][]string{
	{"ls", "list"}, {"info", "show", "inspect", "describe", "get"}, {"rm", "remove", "delete", "del", "destroy"},
	{"create", "new", "add", "make"}, {"move", "migrate", "mv"}, {"start", "run", "boot"}, {"stop", "shutdown", "halt", "poweroff"},
	{"serve", "server", "daemon"}, {"resize", "grow", "extend"},
}

// FlagError is the error for flags that can't be parsed. Those after an unknown subcommand are
// its own.
func FlagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); len(args) > 0 && cmd.HasAvailableSubCommands() {
		return NoArgs(cmd, args)
	}
	usage := UsageError(cmd, err.Error())
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return usage
	}
	name := unknown.GetSpecifiedName()
	if short := unknown.GetSpecifiedShortnames(); short != "" {
		name = short // a name after a single hyphen
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	if near := Nearest(name, names); near != "" {
		return meant(usage, cmd, "--"+near)
	}
	return usage
}

// meant adds a suggestion to an error of usage, unless it is empty.
func meant(err error, cmd *cobra.Command, suggestion string) error {
	if suggestion == "" {
		return err
	}
	return scstore.Hint(err, "did you mean %s? See %s --help", suggestion, cmd.CommandPath())
}

// nearestCommand returns the command that a person probably meant by a word after cmd: a
// subcommand, or else the first few that are a level below. If the word names a snapshot, it is
// those that have the name of cmd elsewhere. It returns "" if there is none.
func nearestCommand(cmd *cobra.Command, word string) string {
	if strings.Contains(word, "@") && cmd.HasParent() {
		return commandsBelow(cmd.Parent(), cmd.Name())
	}
	var names []string
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			names = append(names, c.Name())
		}
	}
	if near := Nearest(word, names); near != "" {
		return cmd.CommandPath() + " " + near
	}
	return commandsBelow(cmd, word)
}

// commandsBelow names the first few commands with a name that are two levels below cmd.
func commandsBelow(cmd *cobra.Command, name string) string {
	const few = 3
	var below []string
	for _, c := range cmd.Commands() {
		for _, d := range c.Commands() {
			if len(below) < few && c.IsAvailableCommand() && d.IsAvailableCommand() && d.Name() == name {
				below = append(below, d.CommandPath())
			}
		}
	}
	return strings.Join(below, " or ")
}

// Nearest returns the name that a word is a synonym of, or a slip of the pen away from: at most one
// for three letters. It returns "" if there is none.
func Nearest(word string, names []string) string {
	word = strings.ToLower(word)
	for _, group := range synonyms {
		i := slices.IndexFunc(group, func(name string) bool { return slices.Contains(names, name) })
		if i >= 0 && slices.Contains(group, word) {
			return group[i]
		}
	}
	best, least := "", (len(word)+2)/3+1
	for _, name := range names {
		if n := slips(word, name); n < least {
			best, least = name, n
		}
	}
	return best
}

// slips counts the letters that are missing, superfluous, wrong, or swapped with the next one:
// the distance of Damerau and Levenshtein, without changes of swapped letters.
func slips(a, b string) int {
	var before []int
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		next := make([]int, len(b)+1)
		next[0] = i + 1
		for j := range len(b) {
			wrong := 1
			if a[i] == b[j] {
				wrong = 0
			}
			next[j+1] = min(row[j]+wrong, row[j+1]+1, next[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				next[j+1] = min(next[j+1], before[j-1]+1)
			}
		}
		before, row = row, next
	}
	return row[len(b)]
}
