package schedule

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"scstore"
)

// maxPrice keeps all sums finite.
const maxPrice = 1e9

// Prices says what hosts and traffic cost, in one currency. Everything else is free. The text has lines
// of these forms, and comments after #:
//
//	host     NAME  PRICE [can-be-taken]   an hour
//	site     NAME  PRICE [can-be-taken]   an hour, for each host without a line
//	traffic  SITE  SITE  PRICE            for 10⁹ bytes, either way
type Prices struct {
	Hosts   map[string]Price
	Sites   map[scstore.SiteID]Price
	Between map[[2]scstore.SiteID]float64 // the lower name first
}

// Price is that of a host.
type Price struct {
	PerHour float64
	Spot    bool // its provider may take it
}

// Of returns the price of a host.
func (p Prices) Of(host string, site scstore.SiteID) Price {
	if price, own := p.Hosts[host]; own {
		return price
	}
	return p.Sites[site]
}

// Traffic returns the price of 10⁹ bytes between two sites.
func (p Prices) Traffic(a, b scstore.SiteID) float64 {
	return p.Between[[2]scstore.SiteID{min(a, b), max(a, b)}]
}

// ParsePrices reads prices. Errors: ErrInvalid, with the number of the first wrong line.
func ParsePrices(text string) (p Prices, err error) {
	for i, line := range strings.Split(text, "\n") {
		if err := p.Add(Words(line)); err != nil {
			return Prices{}, fmt.Errorf("line %d, %.60q: %w", i+1, strings.TrimSpace(line), err)
		}
	}
	return p, nil
}

// Words returns the words of a line, without its comment.
func Words(line string) []string {
	line, _, _ = strings.Cut(line, "#")
	return strings.Fields(line)
}

// Add adds the words of one line. Errors: ErrInvalid.
func (p *Prices) Add(words []string) (err error) {
	if len(words) == 0 {
		return nil
	}
	if p.Hosts == nil {
		*p = Prices{map[string]Price{}, map[scstore.SiteID]Price{}, map[[2]scstore.SiteID]float64{}}
	}
	kind, price := strings.ToLower(words[0]), Price{Spot: len(words) == 4 && strings.EqualFold(words[3], "can-be-taken")}
	switch {
	case kind == "traffic" && len(words) == 4 && words[1] != words[2]:
		a, b := scstore.SiteID(words[1]), scstore.SiteID(words[2])
		if price.PerHour, err = parsePrice(words[3]); err == nil {
			err = setOnce(p.Between, [2]scstore.SiteID{min(a, b), max(a, b)}, price.PerHour)
		}
	case kind != "host" && kind != "site", len(words) != 3 && !price.Spot:
		err = scstore.Hint(fmt.Errorf("not a price: %w", scstore.ErrInvalid), "write host NAME PRICE [can-be-taken], site NAME PRICE [can-be-taken], or traffic SITE SITE PRICE")
	default:
		if price.PerHour, err = parsePrice(words[2]); err == nil && kind == "site" {
			err = setOnce(p.Sites, scstore.SiteID(words[1]), price)
		} else if err == nil {
			err = setOnce(p.Hosts, words[1][strings.LastIndex(words[1], "/")+1:], price) // also SITE/HOST
		}
	}
	return err
}

func setOnce[K, V comparable](prices map[K]V, key K, price V) error {
	if other, twice := prices[key]; twice && other != price {
		return fmt.Errorf("an earlier line has another price for it: %w", scstore.ErrInvalid)
	}
	prices[key] = price
	return nil
}

// parsePrice takes a sign of the currency, and a decimal comma unless it could separate thousands.
func parsePrice(word string) (float64, error) {
	text := strings.Trim(word, "$€£")
	if whole, part, comma := strings.Cut(text, ","); comma && (len(part) != 3 || whole == "0") {
		text = whole + "." + part
	}
	price, err := strconv.ParseFloat(text, 64)
	if err != nil || !(price >= 0 && price <= maxPrice) {
		return 0, scstore.Hint(fmt.Errorf("price %.20q: %w", word, scstore.ErrInvalid), "write a non-negative number, such as 0.07")
	}
	return price, nil
}

// Unknown returns the hosts and sites that have a price, and are not among some hosts.
func (p Prices) Unknown(hosts []Host) (list []string) {
	known := map[string]bool{}
	for _, h := range hosts {
		known["host "+h.Name], known["site "+string(h.Site)] = true, true
	}
	for name := range p.Hosts {
		list = append(list, "host "+name)
	}
	for site := range p.Sites {
		list = append(list, "site "+string(site))
	}
	for pair := range p.Between {
		list = append(list, "site "+string(pair[0]), "site "+string(pair[1]))
	}
	slices.Sort(list)
	return slices.DeleteFunc(slices.Compact(list), func(name string) bool { return known[name] })
}
