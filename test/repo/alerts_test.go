package repo

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// weakAlerts finds alerts that don't help the person who receives them: without a severity, a summary, a section that
// says what to do, or a test in which they fire.
func weakAlerts(t *testing.T, root, rules, tests string) (findings []string) {
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert       string
				Labels      struct{ Severity string }
				Annotations struct {
					Summary string
					Runbook string
				}
			}
		}
	}

	if err := yaml.Unmarshal([]byte(read(t, root, rules)), &file); err != nil {
		t.Fatal(err)
	}

	tested := read(t, root, tests)
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			fault := func(format string, args ...any) {
				findings = append(findings, r.Alert+": "+fmt.Sprintf(format, args...))
			}
			if s := r.Labels.Severity; s != "critical" && s != "warning" {
				fault("severity %q is neither critical nor warning", s)
			}
			if r.Annotations.Summary == "" {
				fault("no summary")
			}

			target := r.Annotations.Runbook
			if !strings.Contains(target, ".md#") || strings.Contains(target, "://") {
				fault("runbook %q leads to no section", r.Annotations.Runbook)
			} else if what := followLink(root, "README.md", target); what != "" {
				fault("%s", what)
			}

			if !strings.Contains(tested, fmt.Sprintf("alertname=%q", r.Alert)) {
				fault("fires in no test of %s", tests)
			}
		}
	}

	return findings
}

func TestAlerts_AreActionable(t *testing.T) {
	expectNone(t, weakAlerts(t, repository, "deploy/monitoring/alerts.yaml", "deploy/monitoring/alerts_test.yaml"))
	rule := func(name, severity, summary, runbook string) string {
		return fmt.Sprintf("  - {alert: %s, labels: {severity: %s}, annotations: {summary: %q, runbook: %q}}\n",
			name, severity, summary, runbook)
	}
	root := plant(t, map[string]string{
		"a.md": "# A\n\n## Repair it\n",
		"rules": "groups:\n- rules:\n" + rule("Good", "critical", "s", "a.md#repair-it") + rule("Loud", "loud", "", "a.md") +
			rule("Lost", "warning", "s", "a.md#gone"),
		"tests": `alertname="Good" alertname="Loud"`,
	})

	expect(t, weakAlerts(t, root, "rules", "tests"), `Loud: severity "loud"`, "Loud: no summary", "a.md\" leads to no section", "Lost: link", "Lost: fires in no test")
}

// TestAlerts_LakeAlertNamesExistingMetrics covers the metrics that `make check-monitoring` cannot see, because it runs
// no lake.
func TestAlerts_LakeAlertNamesExistingMetrics(t *testing.T) {
	var source strings.Builder
	for _, name := range files(t, repository, `^storage/lake/.*\.go$`) {
		if !strings.HasSuffix(name, "_test.go") {
			source.WriteString(read(t, repository, name))
		}
	}

	metrics := regexp.MustCompile(`bizra_lake_\w+`).FindAllString(read(t, repository, "deploy/monitoring/alerts.yaml"), -1)
	if len(metrics) == 0 {
		t.Error("no alert names a metric of the lake")
	}

	for _, name := range metrics {
		if !strings.Contains(source.String(), `Gauge("`+strings.TrimPrefix(name, "bizra_lake_")+`"`) {
			t.Errorf("an alert names %s, which bizra-lake does not export", name)
		}
	}
}

// TestAlerts_EveryFindingHasRunbook: the alerts for findings all link to one table, which lists the codes.
func TestAlerts_EveryFindingHasRunbook(t *testing.T) {
	literalOrConstant := regexp.MustCompile(`(?:\.add\(|\.addUncertain\(|\bcode[A-Z]\w* += )"([a-z-]+)"`)
	var codes []string
	for _, name := range files(t, repository, `^node/internal/status/.*\.go$`) {
		for _, match := range literalOrConstant.FindAllStringSubmatch(read(t, repository, name), -1) {
			codes = append(codes, match[1])
		}
	}

	listed := []string{"none"} // a healthy node
	for _, row := range regexp.MustCompile("(?m)^\\| (`.*`) \\|").FindAllStringSubmatch(findingsTable(t), -1) {
		listed = append(listed, strings.Split(strings.ReplaceAll(row[1], "`", ""), ", ")...)
	}

	for _, code := range codes {
		if !slices.Contains(listed, code) {
			t.Errorf("the finding %s is not in the table of docs/cluster/runbooks.md", code)
		}
	}
	for _, code := range listed {
		if !slices.Contains(codes, code) {
			t.Errorf("docs/cluster/runbooks.md lists the finding %s, which no node reports", code)
		}
	}
}

func findingsTable(t *testing.T) string {
	_, rest, _ := strings.Cut(read(t, repository, "docs/cluster/runbooks.md"), "## Find the runbook for a finding")
	section, _, _ := strings.Cut(rest, "\n## ")
	return section
}
