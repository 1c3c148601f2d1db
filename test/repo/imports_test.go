package repo

import (
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

// A layer is a set of packages with the same rules. Each field but the last is a list of patterns: "a" is one package,
// and "a/..." is also everything below it. Our own packages are named by their folder.
type layer struct {
	packages string // a package is in the layer with the closest pattern
	only     string // if set, the layer imports only this and the standard library
	never    string // the layer does not import this
	unlinked string // the layer does not import this, not even through other packages
	tests    string // its tests may import this from the layers above
	why      string // the reason for only, never and unlinked
}

const (
	network = "net net/http/... "
	servers = "github.com/hashicorp/raft/... github.com/hashicorp/raft-wal/... github.com/hashicorp/raft-boltdb/... " +
		"github.com/hashicorp/go-hclog github.com/libp2p/... github.com/cockroachdb/... go.etcd.io/... "

	gitleaks = "github.com/zricethezav/gitleaks/v8/config github.com/pelletier/go-toml/v2 "

	// What bizra-judge may import, and what it must not link.
	light = "service/... sdk/go/client sdk/go/shell sdk/wire guard/... fsm/budget fsm/constitution fsm/detached fsm/effect fsm/federation fsm/memory fsm/session pci " +
		"internal/durable internal/periodic internal/strictyaml sdk/wire/describe github.com/rogpeppe/go-internal/diff go.yaml.in/yaml/v3 golang.org/x/sys/unix mvdan.cc/sh/v3/syntax github.com/bmatcuk/doublestar/v4"
	heavy      = servers + "fsm node/... storage/..."
	startsFast = "bizra-judge starts for each event, so it must start fast"

	// Every test may import these.
	testKits = "test/kit/... node/nodetest sim/memnet "
)

// layers has all rules for imports, except those of determinism in .golangci.yml. A package imports only its own layer
// and those below.
var layers = []layer{
	{packages: "test/... deploy/... cmd/bizra-sim sim/... node/nodetest"},
	{
		packages: "storage/lake/cmd/...",
		never:    servers + "github.com/apache/... consensus/... gossip/... internal/durable",
		why:      "a command only reads options and prints: put the rest into a package",
	},
	{
		packages: "storage/lake/...",
		never:    servers + "consensus/... gossip/... p2p/... github.com/apache/iceberg-go/...",
		why:      "the lake reads a ledger as an auditor does, and only package table knows Iceberg",
	},
	{
		packages: "storage/lake/table/...",
		never:    "fsm/... pci sdk/... node/...",
		why:      "it knows Iceberg and Arrow, not ledgers",
	},
	{
		packages: "cmd/...",
		never:    servers + "consensus/... gossip/... fsm/store/... storage/activity internal/durable crypto/tls database/... go.yaml.in/...",
		unlinked: "pgregory.net/rapid",
		why:      "a command only reads options and prints: put the rest into a package, and keep what is for tests out of it",
	},

	{packages: "service service/install"},
	{
		packages: "service/gateway",
		never:    servers + "node/... storage/...",
		why:      "it reaches the ledger only through the governor, and peers only through package pool",
	},
	{packages: "service/... service/hook/doctor node/dev"},
	{
		packages: "cmd/bizra-guard service/lines service/attach",
		only:     light,
		unlinked: heavy,
		tests:    "service/...",
		why:      "the packages of the SDKs carry bizra-guard, so it must stay small",
	},
	{packages: "service/models/dialect", only: "service/models/dialect", why: "it knows only the formats of the APIs"},
	{packages: "service/autostart"},
	{packages: "cmd/bizra-judge service/hook/...", only: light, unlinked: heavy, tests: "service/...", why: startsFast},
	{
		packages: "cmd/bizra-hook service/hook/relay",
		only:     "service/hook/relay",
		never:    "encoding/json net/http/...",
		tests:    "service/... sdk/...",
		why:      "an agent waits for bizra-hook at each tool call, so it must stay small",
	},
	{packages: "service/memory", only: light, unlinked: heavy, tests: "service/...", why: startsFast},
	// The road is below its doors, so it imports none of them.
	{packages: "service/govern/...", only: light, unlinked: heavy, tests: "service/hook/...", why: startsFast},
	{packages: "service/models", only: light, unlinked: heavy, why: startsFast},

	{packages: "node/daemon node/doctor"},
	{packages: "node"},
	{packages: "node/...", tests: "node"},
	{packages: "node/api/... node/access"},
	{
		packages: "node/page/...",
		only:     "node/page/theme sdk/go/client sdk/wire fsm/checkpoint fsm/effect fsm/market fsm/memory internal/periodic sdk/wire/describe",
		tests:    "node/...",
		why:      "the pages read through the HTTP API, whoever serves them",
	},
	{packages: "storage/...", never: "sdk/go/...", tests: "node/home", why: "the types of the API are in sdk/wire"},
	{packages: "node/anchor"}, // a client of the parent's HTTP API, so it is above the SDK

	{packages: "sdk/... sdk/wire/describe"},
	{
		packages: "sdk/go/audit",
		only:     "sdk/go/client sdk/wire fsm/... pci filippo.io/torchwood golang.org/x/mod/sumdb/...",
		unlinked: servers + "consensus/... p2p",
		why:      "an audit needs the state machine and certificates, and the caller brings the store",
	},
	{
		packages: "sdk/go/bundle",
		only:     "fsm fsm/certificate fsm/checkpoint fsm/federation",
		never:    network,
		why:      "a bundle is checked offline, with only the federation document",
	},
	{packages: "sdk/go/predict", only: "sdk/wire fsm/... pci", why: "it needs only the constitution"},
	{
		packages: "sdk/go/client sdk/wire",
		only: "sdk/wire fsm/budget fsm/detached fsm/effect fsm/fate fsm/federation fsm/ledger fsm/memory fsm/ntu fsm/outcome fsm/prefixtree fsm/session pci " +
			"internal/periodic filippo.io/torchwood github.com/google/uuid golang.org/x/mod/sumdb/... golang.org/x/time/rate",
		unlinked: servers + "consensus/... p2p guard/...", tests: "sdk/...", why: "every user of the SDK links it",
	},

	{packages: "consensus/..."},
	{packages: "consensus/region consensus/textstore"},
	{packages: "gossip/..."},
	{packages: "p2p/...", never: "github.com/cockroachdb/...", why: "the network does not know how state is stored"},

	{
		packages: "guard/...",
		only: gitleaks + "guard/... fsm/effect mvdan.cc/sh/v3/syntax github.com/bmatcuk/doublestar/v4 " +
			"golang.org/x/text/unicode/norm",
		never: network + "os/exec",
		tests: "service/hook service/govern",
		why:   "the guard looks only at this machine, and runs no program, because an agent may have changed its settings",
	},
	{packages: "internal/... fsm/store/pebblestore"},
	{
		packages: "fsm/certificate",
		only:     "fsm/... pci filippo.io/torchwood github.com/fxamacker/cbor/v2 github.com/zeebo/blake3 golang.org/x/mod/sumdb/...",
		never:    network,
		unlinked: servers,
		why:      "a certificate is checked offline, and without a disk",
	},
	{
		packages: "fsm/...",
		only: "fsm/... pci github.com/fxamacker/cbor/v2 github.com/google/uuid github.com/tidwall/btree github.com/x448/float16 github.com/zeebo/blake3 " +
			"go.yaml.in/yaml/v3 golang.org/x/mod/sumdb/... golang.org/x/sync/... pgregory.net/rapid",
		never:    network,
		unlinked: servers,
		tests:    "fsm/...",
		why:      "the state machine is a library without network, consensus or disk format",
	},
	{
		packages: "pci/...",
		only:     "pci/... github.com/google/uuid github.com/oasisprotocol/curve25519-voi/... github.com/zeebo/blake3",
		never:    network,
		unlinked: servers,
		why:      "the envelope is a library without I/O beyond key files",
	},
}

// closeness returns how closely the best of some patterns matches a package, or 0 if none does.
func closeness(patterns, pkg string) (best int) {
	for pattern := range strings.FieldsSeq(patterns) {
		if pattern == pkg {
			return len(pkg) + 1
		}
		if folder, tree := strings.CutSuffix(pattern, "/..."); tree && strings.HasPrefix(pkg+"/", folder+"/") {
			best = max(best, len(folder))
		}
	}
	return best
}

func matches(patterns, pkg string) bool { return closeness(patterns, pkg) > 0 }

// layerOf returns the index of a package's layer, or -1.
func layerOf(layers []layer, pkg string) int {
	found, best := -1, 0
	for i, l := range layers {
		if c := closeness(l.packages, pkg); c > best {
			found, best = i, c
		}
	}
	return found
}

// imports is what a package imports: directly, at all, and in its tests.
type imports struct{ direct, linked, tests []string }

// listImports returns the imports of each package of a module.
func listImports(t *testing.T, root, module string) map[string]imports {
	t.Helper()
	list := exec.Command("go", "list", "-f",
		`{{.ImportPath}}|{{join .Imports " "}}|{{join .Deps " "}}|{{join .TestImports " "}} {{join .XTestImports " "}}`, "./...")
	list.Dir, list.Stderr = root, os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}

	packages := map[string]imports{}
	for line := range strings.Lines(strings.ReplaceAll(string(out), module+"/", "")) {
		f := strings.Split(line, "|")
		packages[f[0]] = imports{strings.Fields(f[1]), strings.Fields(f[2]), strings.Fields(f[3])}
	}
	return packages
}

// parseImports adds the packages below a folder, with their direct imports. For another module, `go list` would
// download its dependencies.
func parseImports(t *testing.T, root, module, folder string, packages map[string]imports) {
	t.Helper()
	for _, name := range files(t, root, "^"+folder+`/.*\.go$`) {
		file, err := parser.ParseFile(token.NewFileSet(), name, read(t, root, name), parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}

		its := packages[path.Dir(name)]
		list := &its.direct
		if strings.HasSuffix(name, "_test.go") {
			list = &its.tests
		}

		for _, i := range file.Imports {
			*list = append(*list, strings.TrimPrefix(strings.Trim(i.Path.Value, `"`), module+"/"))
		}
		packages[path.Dir(name)] = its
	}
}

// forbiddenImports finds the imports that break the rules of the layers, in a module and in the module in its folder
// nested.
func forbiddenImports(t *testing.T, root, module, nested string, layers []layer) (findings []string) {
	report := func(format string, args ...any) { findings = append(findings, fmt.Sprintf(format, args...)) }
	packages := listImports(t, root, module)
	parseImports(t, root, module, nested, packages)
	for pkg, its := range packages {
		at := layerOf(layers, pkg)
		if at < 0 {
			report("%s is in no layer: add its folder to the table in test/repo/imports_test.go", pkg)
			continue
		}

		l := layers[at]
		ours := func(p string) bool { _, ok := packages[p]; return ok }
		above := func(p string) bool { return ours(p) && layerOf(layers, p) < at }
		for _, p := range its.direct {
			standard := !ours(p) && !strings.Contains(strings.Split(p, "/")[0], ".")
			switch {
			case above(p):
				report("%s imports %s, which is in a layer above it", pkg, p)
			case matches(l.never, p), l.only != "" && !standard && !matches(l.only, p):
				report("%s imports %s: %s", pkg, p, l.why)
			}
		}

		for _, p := range its.linked {
			if matches(l.unlinked, p) {
				report("%s links %s: %s", pkg, p, l.why)
			}
		}

		for _, p := range its.tests {
			if above(p) && !matches(testKits+l.tests, p) {
				report("%s has a test that imports %s, which is in a layer above it", pkg, p)
			}
		}
	}

	slices.Sort(findings)
	return slices.Compact(findings)
}

// TestOnlyCommandsKnowCobra keeps the packages usable by programs without our command line.
func TestOnlyCommandsKnowCobra(t *testing.T) {
	commands := 0
	for _, name := range files(t, repository, `\.go$`) {
		if !strings.Contains(read(t, repository, name), `"github.com/spf13/`+`cobra"`) {
			continue
		}
		commands++
		if !matches("cmd/... storage/lake/cmd/...", name) {
			t.Errorf("%s imports cobra: read the flags in cmd, and pass their values", name)
		}
	}

	if commands == 0 {
		t.Error("no file imports cobra, so nothing was checked")
	}
}

func TestImports(t *testing.T) {
	expectNone(t, forbiddenImports(t, repository, "github.com/bizra/bizra", "storage/lake", layers))

	source := func(imports ...string) string {
		text := "package p\n"
		for _, p := range imports {
			text += fmt.Sprintf("import _ %q\n", strings.Replace(p, "./", "example.test/house/", 1))
		}
		return text
	}
	root := plant(t, map[string]string{
		"go.mod":          "module example.test/house\n\ngo 1.26\n",
		"top/a.go":        source("./pure"),
		"top/part/a.go":   source("./top"),
		"top/other/a.go":  source(),
		"pure/a.go":       source("os", "sort", "./low", "./lower"),
		"low/a.go":        source("./low/disk"),
		"low/disk/a.go":   source(),
		"low/own/go.mod":  "module example.test/house/low/own\n",
		"low/own/a.go":    source("./top"),
		"lower/a.go":      source(),
		"lower/a_test.go": source("./top/other", "./low/disk", "./test/kit/a"),
		"test/kit/a/a.go": source(),
	})
	expect(t, forbiddenImports(t, root, "example.test/house", "low/own", []layer{
		{packages: "top"},
		{packages: "top/..."},
		{packages: "pure", only: "low/...", never: "os", unlinked: "low/disk", why: "pure"},
		{packages: "low/..."},
		{packages: "lower", tests: "low/..."},
	}), "low/own imports top, which", "lower has a test that imports top/other", "pure imports lower: pure", "pure imports os: pure", "pure links low/disk: pure",
		"test/kit/a is in no layer", "top/part imports top, which is in a layer above")
}

// TestFewFolders keeps the top level small enough to show the layers.
func TestFewFolders(t *testing.T) {
	const foldersMax = 16
	var folders []string
	for _, name := range files(t, repository, `^[^./][^/]*/.*\.(go|md)$`) {
		folders = append(folders, strings.Split(name, "/")[0])
	}
	if folders = slices.Compact(folders); len(folders) > foldersMax {
		t.Errorf("there are %d top-level folders, want at most %d: %v", len(folders), foldersMax, folders)
	}
}

// TestLakeIsApart checks that only those who ask for bizra-lake download and compile its dependencies.
//
//test:e2e
func TestLakeIsApart(t *testing.T) {
	if strings.Contains(read(t, repository, "go.mod"), "github.com/apache/") {
		t.Error("go.mod requires a module of Apache: Iceberg and Arrow belong in storage/lake/go.mod")
	}

	for pkg := range listImports(t, repository, "github.com/bizra/bizra") {
		if matches("storage/lake/...", pkg) {
			t.Errorf("./... includes %s, so `make test` compiles it", pkg)
		}
	}

	for target, want := range map[string]bool{
		"build":    false,
		"up":       false,
		"demo":     false,
		"test":     false,
		"test-e2e": false,
		"install":  true,
		"image":    true,
	} {
		out, err := exec.Command("make", "-C", repository, "--dry-run", target).CombinedOutput()
		if got := strings.Contains(string(out), "./cmd/bizra-lake"); err != nil || got != want {
			t.Errorf("make %s builds bizra-lake: %v, want %v; error %v:\n%s", target, got, want, err, out)
		}
	}
}
