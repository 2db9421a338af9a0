package cloud

import (
	"encoding/csv"
	"fmt"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file reads the values of filters. A value that no object could have because of its form is refused: an empty
// list would tell the client that there are no such objects.

// caseless has the members whose values are words of the API, or hexadecimal. OpenStack takes them in either case.
var caseless = []string{"status", "state", "vm_state", "task_state", "ethertype", "direction", "protocol", "mac_address"}

// Truth reads a parameter that is true or false. Without a value it is true, as in ?all_tenants.
func (c *Call) Truth(name string, otherwise bool) (bool, error) {
	switch text := c.Query.Get(name); {
	case !c.Query.Has(name), isNone(text):
		return otherwise, nil
	case text == "", IsTrue(text):
		return true, nil
	case IsFalse(text):
		return false, nil
	}
	return false, Bad("%s must be true or false.", name)
}

func isNone(text string) bool { return strings.EqualFold(text, "None") }

// OneOf returns an error unless a parameter is unset, or has only some values.
func (c *Call) OneOf(name string, known ...string) error {
	if !Unset(c.Query[name]) && slices.ContainsFunc(c.Query[name], func(text string) bool { return !slices.Contains(known, text) }) {
		return Bad("%s is one of %s.", name, strings.Join(known, ", "))
	}
	return nil
}

// literal matches a text, or a bare word or number, as Python and JSON write them.
const literal = `u?'(?:[^'\\]|\\.)*'|u?"(?:[^"\\]|\\.)*"|[\w.+-]+`

var (
	literalForm    = regexp.MustCompile(literal)
	listForm       = regexp.MustCompile(`^\[(?:\s*(?:` + literal + `)\s*(?:,|\]$))+(?:\s*\])?$`)
	dictionaryForm = regexp.MustCompile(`^\{(?:\s*(?:` + literal + `)\s*:\s*(?:` + literal + `)\s*(?:,|\}$))*(?:\s*\})?$`)
)

// literals returns those of a list or a dictionary, in order and without their quotes.
func literals(text string) (list []string) {
	for _, item := range literalForm.FindAllString(text, -1) {
		if at := strings.IndexAny(item, `'"`); at >= 0 {
			item = unescape(item[at+1 : len(item)-1])
		}
		list = append(list, item)
	}
	return list
}

func unescape(text string) string {
	var out strings.Builder
	for text != "" {
		r, _, rest, err := strconv.UnquoteChar(text, 0)
		if err != nil { // a backslash before a character that needs none in Go, such as a quote
			text = text[1:]
			continue
		}
		out.WriteRune(r)
		text = rest
	}
	return out.String()
}

// pairs reads KEY=VALUE or a dictionary, as keys and values in turns.
func pairs(text string) (_ []string, ok bool) {
	if strings.HasPrefix(text, "{") {
		return literals(text), dictionaryForm.MatchString(text)
	}
	key, value, ok := strings.Cut(text, "=")
	return []string{key, value}, ok
}

// alternatives returns the values of which a member must have one. Cinder takes a list of Python for several, and
// Glance the operator in.
func alternatives(of service, name string, values []string) (all []string, err error) {
	for _, text := range values {
		more := []string{text}
		switch operator, operand, cut := strings.Cut(text, ":"); {
		case of == Cinder && listForm.MatchString(text) && strings.ContainsAny(text, `'"`):
			more = literals(text)
		case of != Glance || !cut:
		case operator == "eq":
			more[0] = operand
		case operator == "in":
			if more, err = csv.NewReader(strings.NewReader(operand)).Read(); err != nil {
				return nil, Bad("The list of %s is empty, or has a wrong quote.", name)
			}
		case orders[operator] != nil:
			return nil, Bad("%s takes only the operators in and eq.", name)
		}
		all = append(all, more...)
	}
	return all, nil
}

// valueTest returns the test for one value of a parameter about a member of some type.
func valueTest(of service, name string, t reflect.Type, text string) (test, error) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	switch zero := reflect.Zero(t); {
	case strings.HasSuffix(name, "~"):
		return func(v any) bool {
			is, _ := v.(string)
			return strings.Contains(strings.ToLower(is), strings.ToLower(text))
		}, nil
	case t.Kind() == reflect.Bool, name == "bootable":
		want := IsTrue(text) || text == "" && of == Keystone
		if !want && !IsFalse(text) && !isNone(text) {
			return nil, Bad("%s must be true or false.", name)
		}
		return func(v any) bool { return isNone(text) || IsTrue(fmt.Sprint(v)) == want }, nil
	case Unset([]string{text}):
	case zero.CanInt(), zero.CanFloat():
		n, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, Bad("%s must be a number.", name)
		}
		text = strconv.FormatFloat(n, 'f', -1, 64)
	case t == reflect.TypeFor[netip.Prefix](), t == reflect.TypeFor[netip.Addr]():
		return networkTest(name, text, t)
	case t.Kind() == reflect.Map, t.Kind() == reflect.Struct, name == "security_group_rules":
		if _, ok := pairs(text); !ok {
			return nil, Bad("%s must be KEY=VALUE, or a dictionary such as {'KEY': 'VALUE'}.", name)
		}
	case slices.Contains(caseless, name):
		return func(v any) bool { is, _ := v.(string); return strings.EqualFold(is, text) }, nil
	}
	return func(v any) bool { return Equal(v, text) }, nil
}

// networkTest is valueTest for an address or a subnet, which can be written in several ways.
func networkTest(name, text string, t reflect.Type) (test, error) {
	a, noAddress := netip.ParseAddr(text)
	p, noSubnet := netip.ParsePrefix(text)
	switch {
	case noAddress == nil && t == reflect.TypeFor[netip.Addr]():
		text = a.String()
	case noAddress == nil:
		text = netip.PrefixFrom(a, a.BitLen()).String()
	case noSubnet == nil && t == reflect.TypeFor[netip.Prefix]():
		text = p.String()
	default:
		return nil, Bad("Invalid input for %s: %.50q is not a valid address.", name, text)
	}
	return func(v any) bool { return Equal(v, text) }, nil
}

// inexactTest reads Keystone's comparisons, such as name__icontains.
func inexactTest(name, comparison string, values []string) (test, error) {
	comparison, anyCase := strings.CutPrefix(comparison, "i")
	holds := map[string]func(is, text string) bool{
		"contains": strings.Contains, "startswith": strings.HasPrefix, "endswith": strings.HasSuffix, "equals": func(is, text string) bool { return is == text },
	}[comparison]
	if holds == nil {
		return nil, UnknownFilter(name)
	}
	return func(v any) bool {
		is, _ := v.(string)
		return slices.ContainsFunc(values, func(text string) bool {
			return holds(is, text) || anyCase && holds(strings.ToLower(is), strings.ToLower(text))
		})
	}, nil
}
