package repo

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/program"
)

// heavyPackages come with libp2p.New and with gitleaks' detector.
const heavyPackages = "github.com/libp2p/go-libp2p github.com/libp2p/go-libp2p/config github.com/pion/... " +
	"github.com/quic-go/webtransport-go/... github.com/gorilla/websocket go.uber.org/fx/... go.uber.org/zap/... " +
	"github.com/zricethezav/gitleaks/v8/detect/... github.com/zricethezav/gitleaks/v8/sources/..."

// sdkModules are the modules that a program which only submits proofs may download. Together with bizra itself, they
// must stay below 15 MB. Before you add one, measure `go mod tidy` in such a program with an empty GOMODCACHE.
const sdkModules = `
	filippo.io/torchwood
	github.com/bizra/bizra
	github.com/dustin/go-humanize
	github.com/fxamacker/cbor/v2
	github.com/google/uuid
	github.com/klauspost/cpuid/v2
	github.com/oasisprotocol/curve25519-voi
	github.com/spf13/cobra
	github.com/spf13/pflag
	github.com/tidwall/btree
	github.com/tmaxmax/go-sse
	github.com/x448/float16
	github.com/zeebo/blake3
	go.yaml.in/yaml/v3
	golang.org/x/crypto
	golang.org/x/mod
	golang.org/x/sync
	golang.org/x/sys
	pgregory.net/rapid`

// goList returns the distinct words that `go list` prints.
func goList(t *testing.T, args ...string) []string {
	t.Helper()
	list := program.Command(t, "go", "list")
	list.Args = append(list.Args, args...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list %v printed %q: %v", args, out, err)
	}

	return slices.Compact(slices.Sorted(strings.FieldsSeq(string(out))))
}

func TestDependencies_ExcludeHeavyPackages(t *testing.T) {
	for _, pkg := range goList(t, "-deps", "-test", "./...") {
		if matches(heavyPackages, pkg) {
			t.Errorf("%s slows every build: find its importer with `go mod why`, and see docs/design/dependencies.md", pkg)
		}
	}
}

// TestDependencies_OnlySecretImportsGitleaks confines the exception for gitleaks' rules, which link viper and zerolog.
func TestDependencies_OnlySecretImportsGitleaks(t *testing.T) {
	const banned = "github.com/zricethezav/gitleaks/... github.com/spf13/viper/... github.com/rs/zerolog/..."

	var found []string
	for pkg, its := range listImports(t, repository, "github.com/bizra/bizra") {
		for _, imported := range slices.Concat(its.direct, its.tests) {
			if matches(banned, imported) {
				found = append(found, pkg+" imports "+imported)
			}
		}
	}

	want := []string{"guard/secret imports github.com/zricethezav/gitleaks/v8/config"}
	if !slices.Equal(found, want) {
		t.Errorf("got %q, want only %q", found, want)
	}
}

// TestDependencies_SDKNeedsOnlyListedModules follows `go mod tidy`, which also resolves the tests of every package that
// a program links.
func TestDependencies_SDKNeedsOnlyListedModules(t *testing.T) {
	linked := goList(t, "-deps", "-f", "{{if and .Module .Module.Main}}{{.ImportPath}}{{end}}",
		"./pci", "./sdk/go/client", "./sdk/wire/...")

	listModules := []string{"-deps", "-test", "-f", "{{with .Module}}{{.Path}}{{end}}"}
	for _, module := range goList(t, append(listModules, linked...)...) {
		if !matches(sdkModules, module) {
			t.Errorf("users of the Go SDK download %s: if only a test needs it, move that test to sdk/go/integration", module)
		}
	}
}
