package serve

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
)

const (
	// defaultConfig is the file that the service reads.
	defaultConfig  = shell.SettingsFile
	maxConfigBytes = 64 << 10
)

// settings are the values of a configuration file, by the names of their flags.
type settings map[string][]string

// config is the configuration file of a host.
type config struct {
	path    string     // empty: there is none
	applied settings   // what is in force
	fixed   []string   // flags of the command line, which come before the file
	given   serveFlags // their values
}

// loadConfig reads a file, and sets the flags that the command line has left out. values are those of the
// flags. Errors: ErrNotFound, ErrInvalid.
func loadConfig(path string, flags *pflag.FlagSet, values *serveFlags) (*config, error) {
	c := &config{path: path, given: *values}
	if path == "" {
		return c, nil
	}
	flags.Visit(func(f *pflag.Flag) { c.fixed = append(c.fixed, f.Name) })
	if values.o.DataKey.IsSet() { // Either flag overrides both settings.
		c.fixed = append(c.fixed, dataKeyFlags...)
	}
	var err error
	c.applied, err = c.read(flags)
	return c, err
}

// configFlags returns new flags, one for each key of the file.
func configFlags() (*pflag.FlagSet, *serveFlags) {
	f, values := pflag.NewFlagSet("", pflag.ContinueOnError), new(serveFlags)
	values.define(f)
	f.Bool("json", false, "")
	f.Bool("quiet", false, "")
	return f, values
}

// read sets flags from the file, and returns what it has set.
func (c *config) read(flags *pflag.FlagSet) (settings, error) {
	text, err := userinput.TextFile(c.path, maxConfigBytes)
	if errors.Is(err, scstore.ErrNotFound) {
		return nil, scstore.Hint(fmt.Errorf("the configuration %q: %w", c.path, scstore.ErrNotFound),
			"create the file with scstore setup --config %s", shell.Quote(c.path))
	} else if err != nil {
		return nil, err
	}
	all, err := parseConfig(text)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", c.path, err)
	}
	maps.DeleteFunc(all, func(key string, _ []string) bool { return slices.Contains(c.fixed, key) })
	for key, values := range all {
		for _, value := range values {
			_ = flags.Set(key, value) // parseConfig has tried it
		}
	}
	return all, nil
}

// parseConfig checks all keys and the form of their values. Errors: ErrInvalid.
func parseConfig(text string) (settings, error) {
	var file, second yaml.Node
	d := yaml.NewDecoder(strings.NewReader(text))
	err := d.Decode(&file)
	if err == nil {
		err = d.Decode(&second)
	}
	all := settings{}
	switch {
	case !errors.Is(err, io.EOF):
		return nil, scstore.Hint(fmt.Errorf("%v: %w", errorOr(err, "there are several documents"), scstore.ErrInvalid),
			`write lines such as site: ams, and put quotes around a value such as "@FILE"`)
	case len(file.Content) == 0 || file.Content[0].Tag == "!!null":
		return all, nil
	case file.Content[0].Kind != yaml.MappingNode:
		return nil, scstore.Hint(fmt.Errorf("the file has no keys: %w", scstore.ErrInvalid), "write lines such as site: ams")
	}
	flags, _ := configFlags()
	for pair := range slices.Chunk(file.Content[0].Content, 2) {
		key := pair[0].Value
		if _, twice := all[key]; twice {
			return nil, fmt.Errorf("line %d: the key %s appears twice: %w", pair[0].Line, key, scstore.ErrInvalid)
		}
		all[key], err = valuesOf(flags, key, pair[1])
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", pair[0].Line, err)
		}
	}
	return all, nil
}

func errorOr(err error, text string) string {
	if err != nil {
		return err.Error()
	}
	return text
}

// switches are the words of YAML 1.1 for true and false, which people still write.
var switches = map[string]string{"yes": "true", "on": "true", "no": "false", "off": "false"}

// valuesOf returns the values of a key, as texts that its flag takes.
func valuesOf(flags *pflag.FlagSet, key string, node *yaml.Node) (values []string, err error) {
	f := flags.Lookup(key)
	if f == nil {
		return nil, unknownKey(flags, key)
	}
	nodes := []*yaml.Node{node}
	if _, listens := f.Value.(listenFlag); node.Kind == yaml.SequenceNode && (listens || f.Value.Type() == "stringArray") {
		nodes = node.Content
	}
	for _, n := range nodes {
		value := n.Value
		if plain, ok := switches[strings.ToLower(value)]; ok && f.Value.Type() == "bool" {
			value = plain
		}
		if n.Kind != yaml.ScalarNode {
			return nil, scstore.Hint(fmt.Errorf("%s takes a plain value: %w", key, scstore.ErrInvalid),
				`put quotes around a value such as "[::]:7400"`)
		} else if n.Tag == "!!null" {
			continue
		}
		if err := f.Value.Set(value); err != nil {
			return nil, fmt.Errorf("%s %q: %v: %w", key, value, err, scstore.ErrInvalid)
		}
		values = append(values, value)
	}
	return values, nil
}

func unknownKey(flags *pflag.FlagSet, key string) error {
	var names []string
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	err := fmt.Errorf("unknown key %q: %w", key, scstore.ErrInvalid)
	if meant := cli.Nearest(strings.TrimLeft(key, "-"), names); meant != "" {
		return scstore.Hint(err, "did you mean %s?", meant)
	}
	return scstore.Hint(err, "the keys are the flags of scstore serve --help, without their dashes")
}
