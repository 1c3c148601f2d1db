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

// wrapLines breaks the lines of a text as a terminal does.
func wrapLines(text string, columns int, lineBreak string) string {
	var rows []string
	for line := range strings.SplitSeq(text, "\n") {
		for row := range slices.Chunk([]byte(line), columns) {
			rows = append(rows, string(row))
		}
	}
	return strings.Join(rows, lineBreak)
}

func TestEncoded_FindsSecretsInDumps(t *testing.T) {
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
				if got := credentialValuesIn(shown); len(got) != 3 || !slices.Equal(got, credentialValuesIn(file)) {
					t.Fatalf("found %.50q, want the three values of the file, in\n%s", got, shown)
				}
			}
			if got := credentialValuesIn(show(harmless)); got != nil {
				t.Errorf("found %q in a file without secrets", got)
			}
		})
	}
}

func TestEncoded_FindsSecretsInBase64(t *testing.T) {
	for form, show := range fileForms {
		for shift := range 60 {
			encoded := base64.StdEncoding.EncodeToString([]byte(strings.Repeat("#", shift) + "é\nT=" + githubToken))
			for _, columns := range []int{64, 76, len(encoded)} {
				shown := show(wrapLines(encoded, columns, "\n"))
				if got := credentialValuesIn(shown); !slices.Equal(got, []string{githubToken}) {
					t.Fatalf("%s: found %q, want the token, in %q", form, got, shown)
				}
			}
		}
	}
}

func TestEncoded_FindsTokensWrappedByTerminal(t *testing.T) {
	for _, token := range []string{githubToken, letterToken, signedToken} {
		for _, columns := range []int{columnsMin, 80, 132} {
			for indent := range columns {
				for _, lineBreak := range []string{"\n", "\r\n"} {
					shown := wrapLines("$ env\n"+strings.Repeat("#", indent)+token+"\n$ ", columns, lineBreak)
					if got := credentialValuesIn(shown); len(got) != 1 || !strings.HasPrefix(token, got[0]) {
						t.Fatalf("found %q, want the token, in %q", got, shown)
					}
				}
			}
		}
	}

	if got := credentialValuesIn(wrapLines(signedToken, columnsMin-1, "\n")); got != nil {
		t.Errorf("found %q in lines that are too short for a terminal", got)
	}
}
