//go:build soak

package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestWatching_PromtoolTakesRulesAndDashboard checks the dashboard's queries as rules.
func TestWatching_PromtoolTakesRulesAndDashboard(t *testing.T) {
	text, err := os.ReadFile("../docs/dashboard.json")
	check(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	check(t, json.Unmarshal(text, &dashboard))
	rules := "groups:\n- name: dashboard\n  rules:\n"
	for i, p := range dashboard.Panels {
		rules += fmt.Sprintf("  - {record: panel%d, expr: %q}\n", i, strings.NewReplacer("$__rate_interval", "1m", "$host", ".*").Replace(p.Targets[0].Expr))
	}
	file := filepath.Join(t.TempDir(), "rules.yml")
	check(t, os.WriteFile(file, []byte(rules), 0o600))
	t.Log(tool(t, "promtool", "check", "rules", "--lint-fatal", "../docs/alerts.yml", file))
}
