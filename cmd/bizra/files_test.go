package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/text/encoding/unicode"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/internal/flagvalue"
	"github.com/bizra/bizra/storage/userfile"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

const refundPolicy = "version: 1\nextends: default\nrules: [{name: no-refund, deny: {tool: refund}}]\n"

// wantExit runs bizra, and checks its exit code and a part of its output.
func wantExit(t *testing.T, wantCode int, wantText string, args ...string) {
	t.Helper()
	var out strings.Builder
	code := run(t.Context(), args, strings.NewReader(""), &out, &out)
	if code != wantCode || !strings.Contains(out.String(), wantText) {
		t.Errorf("bizra %q ended with %d: %s\nwant %d and %q", args, code, &out, wantCode, wantText)
	}
}

func TestCommands_RefuseBlankValues(t *testing.T) {
	t.Chdir(useEmptyHome(t))
	writeFiles(t, ".", map[string]string{"policy.yaml": refundPolicy, "empty.yaml": "\n"})

	for _, args := range [][]string{
		{"check", "--constitution", "policy.yaml", ""},
		{"check", " \n"},
		{"check", "--constitution", "", "ls"},
		{"check", "--constitution", "policy.yaml", "--cases", ""},
		{"check", "--tool", "", "ls"},
		{"check", "--tool", "refund", "--args", ""},
		{"check", "--agent", "", "ls"},
		{"replay", "--constitution", ""},
		{"hook", "test", "--constitution", "", "-"},
		{"mcp", "--data-dir", "", "--local", "--", "true"},
	} {
		wantExit(t, root.ExitUsage, "is empty", args...)
	}
	wantExit(t, root.ExitFailure, "is empty", "check", "--constitution", "empty.yaml", "--layer", "person", "ls")
}

func TestCommands_ReadFilesAsWindowsSavesThem(t *testing.T) {
	for name, encode := range map[string]func(string) (string, error){
		"UTF-8":  unicode.UTF8BOM.NewEncoder().String,
		"UTF-16": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String,
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]string{
				"federation.json":    string(corpus.Read(t, "federation.json")),
				"bundle.json":        string(corpus.Read(t, "bundles/approved.json")),
				"policy.yaml":        refundPolicy,
				"cases/Größe 1.YAML": "- {expect: deny, tool: refund}\n",
				"cases/second.yml":   "- {expect: allow, command: ls}\n",
				"shop/bizra.yaml":    "version: 1\nrules: [{name: no-export, deny: {tool: export}}]\n",
				"shop/.git/HEAD":     "",
				"node.yaml":          "min-free: 1\n",
			}
			home := useEmptyHome(t)
			t.Chdir(home)
			public := mustRun(t, "", "keygen", "--out", "agent.key", "--json")
			files["agent.key"] = string(must(os.ReadFile("agent.key")))
			for path, text := range files {
				files[path] = must(encode(strings.ReplaceAll(text, "\n", "\r\n")))
			}
			writeFiles(t, home, files)

			t.Chdir("shop")
			key := regexp.MustCompile(`[0-9a-f]{64}`).FindString(public)
			wantExit(t, root.ExitOK, key, "keygen", "--public=~/agent.key")
			wantExit(t, root.ExitOK, "valid under", "verify", "~/bundle.json", "--federation=~/federation.json")
			wantExit(t, root.ExitOK, "2 of 2 cases passed", "check", "--constitution=~/policy.yaml", "--cases=~/cases")
			wantExit(t, root.ExitDenied, "no-export", "check", "--tool", "export")
			wantExit(t, root.ExitOK, "is valid", "node", "--check-config", "--config=~/node.yaml")
		})
	}
}

func TestCommands_NameReformattingAsTheCause(t *testing.T) {
	document := corpus.Path(t, "federation.json")
	proof, _, _ := strings.Cut(string(corpus.Read(t, "proofs.jsonl")), "\n")

	// Like jq 1.6 and JSON.stringify, this writes 1.0 as 1.
	reformat := func(text []byte) string {
		var value any
		if err := json.Unmarshal(text, &value); err != nil {
			t.Fatal(err)
		}
		return string(must(json.MarshalIndent(value, "", "  ")))
	}
	bundle := reformat(corpus.Read(t, "bundles/approved.json"))
	files := map[string]string{
		"federation.json": reformat(corpus.Read(t, "federation.json")),
		"bundle.json":     bundle,
		"forged.json":     strings.ReplaceAll(bundle, `"snr_score": 1`, `"snr_score": 0.99`),
	}
	t.Chdir(useEmptyHome(t))
	writeFiles(t, ".", files)

	const cause = "has reformatted its numbers"
	wantExit(t, root.ExitFailure, cause, "federation", "show", "federation.json")
	wantExit(t, root.ExitDenied, cause, "verify", "bundle.json", "--federation", document)
	wantExit(t, root.ExitDenied, "was modified", "verify", "forged.json", "--federation", document)

	// The commands that read proofs need a region.
	check.Equal(t, userfile.IsReformattedProof([]byte(proof)), false)
	check.Equal(t, userfile.IsReformattedProof([]byte(reformat([]byte(proof)))), true)
}

func TestFlags_TrimPastedValues(t *testing.T) {
	useEmptyHome(t)
	headers := make(chan string, 1)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case headers <- r.Header.Get("Authorization"):
		default:
		}
		http.NotFound(w, r)
	}))
	defer node.Close()

	t.Setenv("BIZRA_TOKEN", " secret\r\n")
	wantExit(t, root.ExitFailure, "404", "session", "list", "--node", " "+node.URL+"\r\n")
	if len(headers) == 0 {
		t.Fatal("the node got no request")
	}
	check.Equal(t, <-headers, "Bearer secret")
}

func TestFlags_ExpandTildeInEveryPath(t *testing.T) {
	mentionsPath := regexp.MustCompile("^path to|`(file|directory|DIR|path)`|^(\\w+ )?directory\\b")
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			// --ledger is a path in the tree of federations, and `bizra mcp` expands --writable as its server would.
			isException := f.Name == "ledger" || f.Name == "writable"
			if mentionsPath.MatchString(f.Usage) && !flagvalue.IsPath(f.Name) && !isException {
				t.Errorf("%s --%s takes a path: add it to flagvalue.IsPath", c.CommandPath(), f.Name)
			}
		})
		for _, below := range c.Commands() {
			visit(below)
		}
	}
	visit(newRootCommand())

	home := useEmptyHome(t)
	t.Chdir(t.TempDir())
	wantExit(t, root.ExitOK, "", "keygen", "--out=~/agent.key")
	if _, err := os.Stat(filepath.Join(home, "agent.key")); err != nil {
		t.Error(err)
	}
}
