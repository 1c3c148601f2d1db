package repo

import (
	"fmt"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

// layers lists the top-level folders from the top down. A package imports only its own folder and those after it.
var layers = []string{
	"deploy", "test", "examples", "cmd", "sim", "agent", "node", "storage", "consensus", "sdk", "gossip", "p2p",
	"guard", "fsm", "protocol", "governance", "internal", "pci",
}

// The boundary between the two sides. No package of the client side links the server, directly or indirectly. The
// layers keep the server from linking agent.
const (
	clientSide = "agent/... guard/... sdk/... p2p/... protocol/... governance/... internal/... pci/... " +
		"cmd/bizra-guard/... cmd/bizra-hook/..."
	serverSide = "fsm/... consensus/... gossip/... storage/... node/..."

	// An audit replays a ledger, so it needs the state machine.
	crossesBoundary = "sdk/go/audit"
)

// A restriction keeps some packages from importing what their layer would allow. Each field but the last is a list of
// patterns: "a" is one package, and "a/..." is also everything below it. Our own packages are named by their folder.
type restriction struct {
	packages string // only the restriction with the closest pattern applies to a package
	only     string // if set, the packages import only this and the standard library
	never    string // they do not import this
	unlinked string // they do not import this, not even through other packages
	why      string
}

const (
	network = "net net/http/... "
	sql     = "database/... modernc.org/... "
	servers = "github.com/hashicorp/raft/... github.com/hashicorp/raft-wal/... github.com/hashicorp/raft-boltdb/... " +
		"github.com/hashicorp/go-hclog github.com/libp2p/... github.com/cockroachdb/... go.etcd.io/... "

	// The users of the governor.
	integrations = "agent/hook/... agent/gateway/... agent/sidecar agent/mcp agent/memory "

	// Tests may import these from any layer: the kits, and what lets a test run its package as the programs do.
	forTests = "test/kit/... fsm/fsmtest sim/memnet sim/linear sim/rpcwire node/nodetest node/datadir " +
		"agent/hook agent/policy agent/settings"
)

// restrictions has all other rules for imports, except those of determinism in .golangci.yml.
var restrictions = []restriction{
	{
		packages: "examples/...",
		only:     "sdk/go/... sdk/wire protocol/federation protocol/outcome pci",
		why:      "people copy them into other modules",
	},
	{
		packages: "cmd/bizra/... storage/lake/cmd/...",
		never: servers + "consensus/... gossip/... fsm/store/... storage/callindex internal/durable crypto/tls " +
			"database/... go.yaml.in/... github.com/apache/...",
		unlinked: "pgregory.net/rapid",
		why:      "a command only reads options and prints: put the rest into a package, and link nothing for tests",
	},
	{
		packages: "cmd/bizra/internal/service/...",
		never:    "github.com/spf13/cobra cmd/bizra/internal/terminal",
		why:      "the service is a library of the commands: it reads no flags and prints nothing",
	},
	{
		packages: "cmd/bizra/internal/terminal",
		only:     "github.com/schollz/progressbar/v3 golang.org/x/term",
		why:      "it knows text and terminals, and nothing of bizra",
	},
	{
		packages: "cmd/bizra-guard",
		unlinked: "github.com/hashicorp/raft/... github.com/cockroachdb/... go.etcd.io/... consensus/... node node/api " +
			"storage/... go.opentelemetry.io/... github.com/modelcontextprotocol/...",
		why: "the SDKs' packages carry bizra-guard, and without a service it starts for each event",
	},
	{
		packages: "cmd/bizra-hook agent/hook/relay",
		only:     "agent/hook/relay internal/userhome",
		unlinked: "encoding/json net/http/... cel.dev/...",
		why:      "an agent waits for bizra-hook at each tool call, so it must stay small",
	},
	{
		packages: "agent/govern",
		only: "agent/approval agent/homedir agent/homefile agent/injection agent/outbox agent/policy agent/record " +
			"agent/settings agent/store governance/... guard/condition guard/origin guard/secret internal/...",
		never:    network + "database/...",
		unlinked: servers + integrations + "node/... storage/...",
		why:      "the governor only coordinates its four steps: memories, model calls and the region belong to others",
	},
	{
		packages: "agent/policy",
		never:    network + sql + integrations + "sdk/go/client sdk/go/connect/... sdk/go/operate",
		unlinked: servers + "agent/store agent/outbox agent/homedir node/... storage/...",
		why:      "an evaluation uses neither the store nor the region: pass what it needs in policy.Facts",
	},
	{
		packages: "agent/approval",
		never:    sql + integrations + "agent/govern guard guard/condition guard/shell",
		unlinked: servers + "node/... storage/...",
		why:      "it asks package policy about a call, and analyzes none itself",
	},
	{
		packages: "agent/erasure",
		never:    sql + integrations + "agent/govern agent/policy",
		unlinked: servers + "node/... storage/...",
		why:      "it removes texts through the packages that own them, and decides no call",
	},
	{
		packages: "agent/record agent/injection",
		never:    network + sql + integrations + "agent/govern agent/approval sdk/go/client",
		unlinked: servers + "node/... storage/...",
		why:      "they store what they are told: they decide nothing, and do not ask the region",
	},
	{
		packages: "agent/homedir agent/outbox agent/settings agent/homefile agent/internal/redact",
		never:    sql + integrations + "agent/govern agent/policy agent/approval agent/record agent/injection",
		unlinked: servers + "node/... storage/...",
		why:      "a home knows no decision, no integration and no node, and only its store knows SQL",
	},
	{
		packages: "agent/store",
		never:    network + "agent/outbox agent/approval agent/record agent/govern storage/...",
		why:      "the store decides nothing, sends nothing, and does not depend on the index",
	},
	{
		packages: "agent/gateway/...",
		never:    servers + "node/... storage/...",
		why:      "it reaches the ledger only through the governor, and peers only through package pool",
	},
	{
		packages: "agent/models/dialect",
		never:    "agent/... node/... sdk/... guard/... fsm/... protocol/... governance/...",
		why:      "it knows only the formats of the APIs",
	},
	{
		packages: "node/ui/...",
		only: "node/ui/theme sdk/go/client sdk/wire/... protocol/action protocol/checkpoint protocol/memory " +
			"protocol/outcome governance/budget governance/effect governance/market governance/constitution " +
			"sdk/go/operate internal/... golang.org/x/sync/errgroup",
		why: "the pages read through the HTTP API, whoever serves them",
	},
	{
		packages: "storage/lake/...",
		never:    servers + "consensus/... gossip/... p2p/... github.com/apache/iceberg-go/...",
		why:      "the lake reads a ledger as an auditor does, and only package table knows Iceberg",
	},
	{
		packages: "storage/lake/table/...",
		never:    "fsm/... protocol/... governance/... pci sdk/...",
		why:      "it knows Iceberg and Arrow, not ledgers",
	},
	{
		packages: "consensus/...",
		never:    "sdk/...",
		why:      "nodes talk to each other over libp2p, not through the HTTP API",
	},
	{
		packages: "sdk/go/audit",
		unlinked: servers + "p2p guard/...",
		why:      "an audit needs the state machine and certificates, and the caller brings the store",
	},
	{
		packages: "sdk/go/client sdk/wire",
		unlinked: servers + "fsm p2p guard/...",
		why:      "every user of the SDK links it",
	},
	{
		packages: "sdk/go/verify",
		only:     "protocol/action protocol/certificate protocol/checkpoint protocol/attachment governance/effect protocol/federation protocol/outcome internal/format pci",
		never:    network,
		why:      "a bundle is checked offline, with only the federation document",
	},
	{packages: "p2p/...", never: "github.com/cockroachdb/...", why: "the network does not know how state is stored"},
	{
		packages: "guard/...",
		only: "guard/... governance/effect mvdan.cc/sh/v3/syntax github.com/bmatcuk/doublestar/v4 " +
			"github.com/pelletier/go-toml/v2 golang.org/x/text/unicode/norm",
		never:    network + "os/exec",
		unlinked: "cel.dev/...",
		why:      "the guard looks only at this machine, and runs no program, since an agent may have changed it",
	},
	{
		packages: "guard/secret",
		only:     "guard/... github.com/pelletier/go-toml/v2 golang.org/x/text/unicode/norm github.com/zricethezav/gitleaks/v8/config",
		never:    network + "os/exec",
		unlinked: "cel.dev/...",
		why:      "it takes only the text of the rules from gitleaks",
	},
	{
		packages: "guard/condition",
		only:     "governance/constitution governance/effect internal/lru pci cel.dev/cel-go/...",
		never:    network + "os os/exec",
		why:      "a condition sees only the facts that its caller passes",
	},
	{
		packages: "guard/leaderanalysis",
		only:     "guard guard/condition guard/mark guard/paths governance/constitution protocol/attachment governance/effect protocol/outcome pci",
		never:    network + "os os/exec time math/rand/...",
		why:      "an auditor must get the leader's result on any machine",
	},
	{packages: "fsm/store/pebblestore fsm/snapshot fsm/fsmtest", never: "net/http/...", why: "they need a disk, but no server"},
	{
		packages: "fsm/... protocol/... governance/... internal/enum internal/exact",
		only: "fsm/... protocol/... governance/... internal/enum internal/exact pci filippo.io/torchwood " +
			"github.com/fxamacker/cbor/v2 github.com/google/uuid github.com/tidwall/btree github.com/x448/float16 " +
			"github.com/zeebo/blake3 go.yaml.in/yaml/v3 golang.org/x/mod/sumdb/... golang.org/x/sync/... pgregory.net/rapid",
		never:    network,
		unlinked: servers + "cel.dev/...",
		why:      "the state machine is a library without network, consensus or disk format, and evaluates no condition",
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

// depthOf returns the index of a package's top-level folder in layers, or -1.
func depthOf(layers []string, pkg string) int {
	folder, _, _ := strings.Cut(pkg, "/")
	return slices.Index(layers, folder)
}

// restrictionOf returns the restriction whose pattern is closest to a package, or an empty one.
func restrictionOf(restrictions []restriction, pkg string) (found restriction) {
	for _, candidate := range restrictions {
		if closeness(candidate.packages, pkg) > closeness(found.packages, pkg) {
			found = candidate
		}
	}
	return found
}

// imports is what a package imports: directly, at all, and in its tests.
type imports struct{ direct, linked, tests []string }

// listedImports caches the results of [listImports] by root, because `go list` takes a second for this repository.
var listedImports = map[string]map[string]imports{}

// listImports returns the imports of each package of a module. The caller may add packages to the result.
func listImports(t *testing.T, root, module string) map[string]imports {
	t.Helper()
	if packages, found := listedImports[root]; found {
		return maps.Clone(packages)
	}

	list := program.Command(t, "go", "list", "-f",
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

	listedImports[root] = packages
	return maps.Clone(packages)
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

// forbiddenImports finds the imports that run upward or break a restriction, in a module and in the module in its
// folder nested.
func forbiddenImports(
	t *testing.T, root, module, nested string, layers []string, restrictions []restriction,
) (findings []string) {
	report := func(format string, args ...any) { findings = append(findings, fmt.Sprintf(format, args...)) }
	packages := listImports(t, root, module)
	parseImports(t, root, module, nested, packages)
	ours := func(pkg string) bool {
		_, ok := packages[pkg]
		return ok
	}

	for pkg, its := range packages {
		depth := depthOf(layers, pkg)
		if depth < 0 {
			report("%s is in no layer: add its folder to the list in test/repo/imports_test.go", pkg)
			continue
		}

		rule := restrictionOf(restrictions, pkg)
		above := func(p string) bool { return ours(p) && depthOf(layers, p) < depth }
		for _, p := range its.direct {
			standard := !ours(p) && !strings.Contains(strings.Split(p, "/")[0], ".")
			unlisted := rule.only != "" && !standard && !matches(rule.only, p)
			switch {
			case above(p):
				report("%s imports %s, which is in a layer above it", pkg, p)
			case unlisted || matches(rule.never, p):
				report("%s imports %s: %s", pkg, p, rule.why)
			}
		}

		for _, p := range its.linked {
			if matches(rule.unlinked, p) {
				report("%s links %s: %s", pkg, p, rule.why)
			}
		}

		for _, p := range its.tests {
			if above(p) && !matches(forTests, p) {
				report("%s has a test that imports %s, which is in a layer above it", pkg, p)
			}
		}
	}

	slices.Sort(findings)
	return slices.Compact(findings)
}

// boundaryViolations finds the packages of the client side that link the server side.
func boundaryViolations(packages map[string]imports) (findings []string) {
	for pkg, its := range packages {
		if !matches(clientSide, pkg) || matches(crossesBoundary, pkg) {
			continue
		}

		for _, linked := range its.linked {
			if matches(serverSide, linked) {
				findings = append(findings, fmt.Sprintf("%s links %s: move what both sides need to protocol", pkg, linked))
			}
		}
	}

	slices.Sort(findings)
	return findings
}

func TestImports_ClientSideLinksNoServer(t *testing.T) {
	packages := listImports(t, repository, "github.com/bizra/bizra")
	expectNone(t, boundaryViolations(packages))

	if !slices.Contains(packages[crossesBoundary].linked, "fsm") {
		t.Errorf("%s does not link fsm: remove its exception", crossesBoundary)
	}

	expect(t, boundaryViolations(map[string]imports{
		"agent/a":     {linked: []string{"protocol/entry", "fsm/store"}},
		"sdk/go/b":    {linked: []string{"sdk/go/audit", "fsm"}},
		"storage/c":   {linked: []string{"fsm"}},
		"protocol/ok": {linked: []string{"pci"}},
	}),
		"agent/a links fsm/store",
		"sdk/go/b links fsm",
	)
}

// TestImports_OnlyCommandsUseCobra keeps the packages usable by programs without our command line.
func TestImports_OnlyCommandsUseCobra(t *testing.T) {
	commands := 0
	for _, name := range files(t, repository, `\.go$`) {
		if !strings.Contains(read(t, repository, name), `"github.com/spf13/`+`cobra"`) {
			continue
		}
		commands++
		if !matches("cmd/... storage/lake/cmd/... test/kit/manual/...", name) {
			t.Errorf("%s imports cobra: read the flags in cmd, and pass their values", name)
		}
	}

	if commands == 0 {
		t.Error("no file imports cobra, so nothing was checked")
	}
}

// isCommandGroup reports whether a package implements a group of bizra's commands, as accesscmd does.
func isCommandGroup(pkg string) bool {
	return path.Dir(pkg) == "cmd/bizra/internal" && strings.HasSuffix(pkg, "cmd")
}

// TestImports_OnlyRootUsesCommandGroups keeps each group of commands readable on its own.
func TestImports_OnlyRootUsesCommandGroups(t *testing.T) {
	packages := map[string]imports{}
	parseImports(t, repository, "github.com/bizra/bizra", "cmd/bizra", packages)

	const root = "cmd/bizra/internal/root"
	if !slices.ContainsFunc(packages[root].direct, isCommandGroup) {
		t.Fatalf("%s imports no command group, so nothing was checked", root)
	}

	for pkg, its := range packages {
		for _, imported := range slices.Concat(its.direct, its.tests) {
			if isCommandGroup(imported) && pkg != root {
				t.Errorf("%s imports %s: move what both need into a package that is no command group", pkg, imported)
			}
		}
	}
}

func TestImports_FollowLayersAndRestrictions(t *testing.T) {
	expectNone(t, forbiddenImports(t, repository, "github.com/bizra/bizra", "storage/lake", layers, restrictions))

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
	order := []string{"top", "pure", "low", "lower"}
	pure := restriction{packages: "pure", only: "low/...", never: "os", unlinked: "low/disk", why: "pure"}
	expect(t, forbiddenImports(t, root, "example.test/house", "low/own", order, []restriction{pure}),
		"low/own imports top, which is in a layer above",
		"lower has a test that imports low/disk",
		"lower has a test that imports top/other",
		"pure imports lower: pure",
		"pure imports os: pure",
		"pure links low/disk: pure",
		"test/kit/a is in no layer",
	)
}

// TestImports_LakeStaysInOwnModule checks that only those who ask for bizra-lake download and compile its dependencies.
func TestImports_LakeStaysInOwnModule(t *testing.T) {
	check.E2E(t)

	if strings.Contains(read(t, repository, "go.mod"), "github.com/apache/") {
		t.Error("go.mod requires a module of Apache: Iceberg and Arrow belong in storage/lake/go.mod")
	}

	for pkg := range listImports(t, repository, "github.com/bizra/bizra") {
		if matches("storage/lake/...", pkg) {
			t.Errorf("./... includes %s, so `make test` compiles it", pkg)
		}
	}

	for target, want := range map[string]bool{
		"build":        false,
		"up":           false,
		"demo":         false,
		"test":         false,
		"test-e2e":     false,
		"install":      false,
		"install-lake": true,
		"image":        true,
	} {
		out, err := program.Command(t, "make", "--dry-run", target).CombinedOutput()
		if got := strings.Contains(string(out), "./cmd/bizra-lake"); err != nil || got != want {
			t.Errorf("make %s builds bizra-lake: %v, want %v; error %v:\n%s", target, got, want, err, out)
		}
	}
}
