package integration_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

const module = "github.com/bizra/bizra"

func TestExternalModule_JoinsSubmitsAndVerifies(t *testing.T) {
	check.E2E(t)

	dir := newModule(t, "testdata/agent/main.go")
	public := regexp.MustCompile(`^` + regexp.QuoteMeta(module) + `/(pci|governance|protocol|sdk|node/nodetest)(/|$)`)
	for path := range strings.FieldsSeq(runIn(t, dir, "go", "list", "-f", `{{join .Imports " "}}`)) {
		if strings.HasPrefix(path, module) && !public.MatchString(path) {
			t.Errorf("the program imports %s, want only public packages", path)
		}
	}
	runIn(t, dir, "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", "agent")

	closed := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = false }
	node := must(nodetest.Start(t.Context(), closed))
	defer func() { must(0, node.Stop()) }()
	inv := must(node.Invite(t.Context(), grant.Invite{Name: "builder", Role: grant.Agent}))
	t.Setenv(connect.InvitationEnv, inv.String())

	const want = "accepted: true\nverified: session.open by builder\nforgery found: true\n"
	if got := runIn(t, dir, filepath.Join(dir, "agent")); got != want {
		t.Errorf("the program printed:\n%s\nwant:\n%s", got, want)
	}
}

// newModule returns the directory of a module with one source file. It requires this repository, and the same versions
// of all other modules, so that it builds without a download.
func newModule(t *testing.T, source string) string {
	t.Helper()
	root := program.Root(t)
	goMod := string(must(os.ReadFile(filepath.Join(root, "go.mod"))))
	goMod = strings.Replace(goMod, "module "+module, "module example.test/agent", 1)
	goMod += "\nrequire " + module + " v0.0.0\n\nreplace " + module + " => " + root + "\n"

	dir := t.TempDir()
	for name, content := range map[string][]byte{
		"go.mod":  []byte(goMod),
		"go.sum":  must(os.ReadFile(filepath.Join(root, "go.sum"))),
		"main.go": must(os.ReadFile(source)),
	} {
		must(0, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	return dir
}

func runIn(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	command := program.Command(t, name, args...)
	command.Dir = dir
	command.Stderr = t.Output()

	out, err := command.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}
