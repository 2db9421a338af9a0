// Package gorules has the project's own rules for golangci-lint (gocritic's ruleguard).
package gorules

import "github.com/quasilyte/go-ruleguard/dsl"

// eagerOr finds cmp.Or(f(), g()) for errors, which runs g although f has failed. A later argument may only make an
// error, or check a role.
func eagerOr(m dsl.Matcher) {
	m.Match(`cmp.Or($_, $x, $*_)`, `cmp.Or($_, $_, $x, $*_)`, `cmp.Or($_, $_, $_, $x, $*_)`, `cmp.Or($_, $_, $_, $_, $x, $*_)`).
		Where(m["x"].Type.Is("error") && m["x"].Node.Is("CallExpr") &&
			!m["x"].Text.Matches(`^(((cloud\.)?(Bad|Missing|Conflict)|usageError|fmt\.Errorf|caller\.Need\w*)\(|cloud\.(InBody|Gone)\(\w+\)$|[\w.]+\.Err\(\)$)`)).
		Report(`$x runs even if an earlier argument is an error: use if err == nil, or errors.Join to run all`)
}
