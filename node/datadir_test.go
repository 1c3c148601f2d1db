package node

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/manual"
)

func TestPinAndBusyAddress(t *testing.T) {
	check.E2E(t)

	dir, fed := newHome(t)
	if _, err := Start(t.Context(), Config{DataDir: dir, Pin: &[32]byte{1}}); err == nil || !strings.Contains(err.Error(), "a different federation") {
		t.Errorf("a document that is not the pinned one: %v", err)
	}

	pin := fed.Document.Digest()
	n, err := Start(t.Context(), Config{DataDir: dir, Pin: &pin, HTTP: "127.0.0.1:0", API: api.Config{Open: true}})
	if err != nil {
		t.Fatal(err)
	}

	other, _ := newHome(t)
	if _, err := Start(t.Context(), Config{DataDir: other, HTTP: n.http.listener.Addr().String()}); err == nil || !strings.Contains(err.Error(), "--http") {
		t.Errorf("an address that is taken: %v", err)
	}
	if _, err := Start(t.Context(), Config{DataDir: dir}); !errors.Is(err, datadir.ErrInUse) {
		t.Errorf("a home whose node runs: %v", err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
}

// TestMetricsAreExported checks that a running node has each metric in the alerts, the dashboards and the runbook, and
// that the reference has each metric of the node.
func TestMetricsAreExported(t *testing.T) {
	check.E2E(t)

	files, err := filepath.Glob("../deploy/monitoring/dashboards/*.json")
	if err != nil {
		t.Fatal(err)
	}

	var names []string
	for _, file := range append(files, "../deploy/monitoring/alerts.yaml", "../docs/guides/operations.md", "../docs/guides/runbooks.md",
		"../docs/guides/upgrade.md") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, regexp.MustCompile(`\bbizra_\w+`).FindAllString(string(text), -1)...)
	}

	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "bizra_lake_") }) // another program's; test/repo checks them
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) < 30 {
		t.Fatalf("only %d metrics are named", len(names))
	}

	n, err := Start(t.Context(), Config{DataDir: fsmtest.New(2, 1, fsmtest.Market).DataDir(t, "a", 0), HTTP: "127.0.0.1:0", API: api.Config{Open: true}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()

	awaitReady(t, n)
	var exported [][]string // the line, name and type of each metric
	missing := func() (list []string) {
		res, err := http.Get(n.HTTPAddress() + "/metrics")
		if err != nil {
			t.Fatal(err)
		}

		text, err := io.ReadAll(res.Body)
		if err := errors.Join(err, res.Body.Close()); err != nil {
			t.Fatal(err)
		}

		for _, name := range names {
			if !strings.Contains(string(text), "\n"+name) {
				list = append(list, name)
			}
		}

		exported = regexp.MustCompile(`(?m)^# TYPE (bizra_\w+) (\w+)`).FindAllStringSubmatch(string(text), -1)
		return list
	}
	if !check.Within(check.Patience, func() bool { return len(missing()) == 0 }) { // copies are opened in the background
		t.Fatalf("the node has no metrics %v", missing())
	}

	reference := manual.Read(t, "../docs/reference/metrics.md")
	for _, metric := range exported {
		if name, kind := metric[1], metric[2]; !strings.Contains(reference, "`"+name+"` | "+kind) {
			t.Errorf("the node has the %s %s, which docs/reference/metrics.md lacks", kind, name)
		}
	}
}
