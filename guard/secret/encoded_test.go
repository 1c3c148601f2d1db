package secret

import (
	"encoding/base64"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"

	"github.com/bizra/bizra/test/kit/check"
)

func valuesIn(output string) (values []string) {
	found, _ := InJSON([]byte(inJSON(output)))
	for _, credential := range found {
		values = append(values, credential.Value)
	}
	return values
}

// folded breaks the lines of a text as a terminal does.
func folded(text string, columns int, lineBreak string) string {
	var rows []string
	for line := range strings.SplitSeq(text, "\n") {
		for row := range slices.Chunk([]byte(line), columns) {
			rows = append(rows, string(row))
		}
	}
	return strings.Join(rows, lineBreak)
}

func TestSecretsInDumps(t *testing.T) {
	check.E2E(t)

	cryptotest.SetGlobalRandom(t, 1)
	file := "# café\n\tA = \"" + signedToken + "\"\r\n" + newSSHKey() + "use " + githubToken
	harmless := string(check.Must(os.ReadFile("view.go")))

	for _, command := range []string{
		"xxd", "xxd -g1 -u", "xxd -c 24", "xxd -p", "xxd | cat -n", "hexdump", "hexdump -C", "hexdump -c", "hexdump -x",
		"od", "od -b", "od -c", "od -a", "od -x", "od -Ax -tx1", "od -An -tx1", "od -tx4", "od -c | cat -n",
		"od -tx1 -c", "od -bc", "base64",
	} {
		t.Run(command, func(t *testing.T) {
			if _, err := exec.LookPath(strings.Fields(command)[0]); err != nil {
				t.Fatalf("install the program that this test runs: %v", err)
			}
			show := func(file string) string {
				tool := exec.CommandContext(t.Context(), "sh", "-c", "LC_ALL=C "+command)
				tool.Stdin = strings.NewReader(file)
				return strings.TrimRight(string(check.Must(tool.Output())), "\n")
			}

			for shift := range 16 {
				shown := show(strings.Repeat("#", shift) + file)
				if got := valuesIn(shown); len(got) != 3 || !slices.Equal(got, valuesIn(file)) {
					t.Fatalf("found %.50q, want the three values of the file, in\n%s", got, shown)
				}
			}
			if got := valuesIn(show(harmless)); got != nil {
				t.Errorf("found %q in a file without secrets", got)
			}
		})
	}
}

func TestSecretsInBase64(t *testing.T) {
	for form, show := range fileForms {
		for shift := range 60 {
			encoded := base64.StdEncoding.EncodeToString([]byte(strings.Repeat("#", shift) + "é\nT=" + githubToken))
			for _, columns := range []int{64, 76, len(encoded)} {
				shown := show(folded(encoded, columns, "\n"))
				if got := valuesIn(shown); !slices.Equal(got, []string{githubToken}) {
					t.Fatalf("%s: found %q, want the token, in %q", form, got, shown)
				}
			}
		}
	}
}

func TestTokensThatATerminalWrapped(t *testing.T) {
	for _, token := range []string{githubToken, letterToken, signedToken} {
		for _, columns := range []int{columnsMin, 80, 132} {
			for indent := range columns {
				for _, lineBreak := range []string{"\n", "\r\n"} {
					shown := folded("$ env\n"+strings.Repeat("#", indent)+token+"\n$ ", columns, lineBreak)
					if got := valuesIn(shown); len(got) != 1 || !strings.HasPrefix(token, got[0]) {
						t.Fatalf("found %q, want the token, in %q", got, shown)
					}
				}
			}
		}
	}

	if got := valuesIn(folded(signedToken, columnsMin-1, "\n")); got != nil {
		t.Errorf("found %q in lines that are too short for a terminal", got)
	}
}

func TestAHarmlessValueHidesNoOther(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	key := newSSHKey()
	approved := valuesIn(key + signedToken)
	harmless := func(found Credential) bool { return slices.Contains(approved, found.Value) }
	if ContainsExcept(key+signedToken, harmless) {
		t.Fatal("the harmless values count")
	}

	for name, text := range map[string]string{
		"before a key's footer": strings.Replace(key, "-----END", `password = "dWrTShTdYM4o4t"`+"\n-----END", 1),
		"appended":              signedToken + "-" + githubToken,
		"after many":            strings.Repeat(signedToken+" ", 100) + githubToken,
		"after too many":        strings.Repeat(signedToken+" ", hitsMax) + signedToken + "x",
	} {
		if !ContainsExcept(text, harmless) {
			t.Errorf("%s: the other value passes", name)
		}
	}
}
