package corpus

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/test/kit/check"
)

// Home extracts the home directory of a workstation, and returns the value for $HOME. The bizra home is .bizra in it.
// The calls in its log keep their original directories.
//
// The settings name the path of the service's socket, so Home changes that path and signs them again. It doesn't use
// package settings, which would write this build's formats.
func Home(t testing.TB, name string) string {
	t.Helper()
	home := Extract(t, name)
	dir := filepath.Join(home, ".bizra")

	var config struct{ Nodes []string }
	check.NoError(t, json.Unmarshal(readFile(dir, "hook.json"), &config))
	oldDir := filepath.Dir(strings.TrimPrefix(config.Nodes[0], "unix://"))
	move := func(text []byte) []byte { return bytes.ReplaceAll(text, []byte(oldDir), []byte(dir)) }

	for _, file := range []string{".bizra/hook.json", ".claude/settings.json"} {
		writeFile(t, filepath.Join(home, file), move(readFile(home, file)))
	}

	signed := signAgain(t, dir, move)
	writeFile(t, filepath.Join(dir, "signed.json"), signed)

	// The copies outside of a bizra home are named after its path.
	outside := func(dir string) string {
		sum := sha256.Sum256([]byte(dir))
		return fmt.Sprintf("%s/.local/state/bizra/%x", home, sum[:16])
	}
	for _, path := range check.Must(filepath.Glob(outside(oldDir) + "*")) {
		check.NoError(t, os.Rename(path, outside(dir)+strings.TrimPrefix(path, outside(oldDir))))
	}
	writeFile(t, outside(dir)+".json", signed)
	return home
}

// signAgain returns the content of signed.json after a change of the signed text.
func signAgain(t testing.TB, dir string, change func([]byte) []byte) []byte {
	t.Helper()
	const domain = "bizra-hook-settings-v1:"

	var file struct {
		Key       []byte          `json:"key"`
		Signed    json.RawMessage `json:"signed"`
		Signature []byte          `json:"signature"`
	}
	check.NoError(t, json.Unmarshal(readFile(dir, "signed.json"), &file))
	if !ed25519.Verify(file.Key, append([]byte(domain), file.Signed...), file.Signature) {
		t.Fatal("the settings are not signed in the way that this function signs them")
	}

	passphrase := func() ([]byte, error) { return []byte(Passphrase), nil }
	key := check.Must(keyfile.OpenProtected(filepath.Join(dir, "approver.key"), passphrase))

	file.Signed = change(file.Signed)
	signature := check.Must(key.Sign(append([]byte(domain), file.Signed...)))
	file.Signature = signature[:]
	return check.Must(json.Marshal(file))
}

func readFile(dir, name string) []byte {
	return check.Must(os.ReadFile(filepath.Join(dir, name))) //nolint:gosec // in a temporary directory
}

func writeFile(t testing.TB, path string, text []byte) {
	t.Helper()
	check.NoError(t, os.WriteFile(path, text, 0o600))
}
