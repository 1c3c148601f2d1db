package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/access"
	"github.com/bizra/bizra/sdk/go/client"
)

// getWithToken returns the response to a request with a token. Its body is closed at the end of the test.
func getWithToken(t *testing.T, url, token string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}

	r.Header.Set("Authorization", "Bearer "+token)
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = res.Body.Close() })
	return res
}

// TestAFailedReloadKeepsNoDeletedAccess deletes bob's token and his reader key, each time beside another mistake. Ada
// keeps hers.
func TestAFailedReloadKeepsNoDeletedAccess(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	n := r.Voters[0]
	secrets := map[string][]string{}
	lines := map[string]string{}
	keys := map[string]string{}
	for _, name := range []string{"ada", "bob"} {
		secret, line, err1 := access.NewToken(name, access.Reader)
		signed, err2 := client.ReaderToken(fsmtest.Key(name), r.Name+"/"+r.Name, time.Now().Add(time.Hour))
		if err1 != nil || err2 != nil {
			t.Fatal(err1, err2)
		}
		secrets[name], lines[name], keys[name] = []string{secret, signed}, line, fmt.Sprintf("  - %x\n", fsmtest.Key(name).Public())
	}

	settings, tokens := filepath.Join(t.TempDir(), "node.yaml"), filepath.Join(t.TempDir(), "tokens")
	write := func(moreSettings, moreTokens string) {
		t.Helper()
		for path, text := range map[string]string{
			settings: "tokens: " + tokens + "\nreader:\n" + keys["ada"] + moreSettings,
			tokens:   lines["ada"] + moreTokens,
		} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	reload := func(want string, failed int) {
		t.Helper()
		from := len(n.Log())
		if err := syscall.Kill(n.Process().PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		n.AwaitLog(from, want)
		metrics, _ := io.ReadAll(getWithToken(t, n.Ready.HTTP+"/metrics", secrets["ada"][0]).Body)
		if want := fmt.Sprint("\nbizra_node_reload_failed ", failed); !strings.Contains(string(metrics), want) {
			t.Errorf("the metrics lack %q", want)
		}
	}

	write("", "")
	n.Stop()
	n.StartUnready("--config", settings)
	n.AwaitListening()
	Await(t, "wait until the node handles signals and is ready", func(context.Context) error {
		if res := getWithToken(t, n.Ready.HTTP+"/readyz", ""); res.StatusCode != http.StatusOK {
			return fmt.Errorf("/readyz: %s", res.Status)
		}
		return nil
	})

	for what, mistake := range map[string]struct{ settings, tokens string }{
		"a wrong role":     {"", "eve owner abc\n"},
		"a wrong option":   {"min-fre: 1\n", ""},
		"a wrong key":      {"  - nobody\n", ""},
		"a file, not YAML": {"#" + keys["bob"] + "\t[\n", "#" + lines["bob"]},
	} {
		write(keys["bob"], lines["bob"])
		reload("reloaded the configuration", 0)
		stream := getWithToken(t, n.Ready.HTTP+"/v1/events", secrets["bob"][0])
		write(mistake.settings, mistake.tokens)
		reload("was not reloaded", 1)
		for name, list := range secrets {
			for _, secret := range list {
				if res := getWithToken(t, n.Ready.HTTP+"/v1/status", secret); (res.StatusCode == http.StatusOK) != (name == "ada") {
					t.Fatalf("after %s, the token %.10s… of %s gets %s", what, secret, name, res.Status)
				}
			}
		}

		if _, err := io.Copy(io.Discard, stream.Body); err != nil || stream.StatusCode != http.StatusOK { // returns when the stream ends
			t.Errorf("after %s, bob's stream has %s and ends with %v", what, stream.Status, err)
		}
		if _, _, code := r.Bizra("node", "--check-config", "--config", settings); code != 1 { // the unit's ExecReload runs it
			t.Errorf("after %s, `config check` ends with %d", what, code)
		}
	}

	for command, want := range map[string]int{"status": 0, "doctor": 1} {
		out, _, code := Run(t, "", "env", "BIZRA_TOKEN="+secrets["ada"][0], built.bizra, command, "--node", n.Ready.HTTP)
		if code != want || !strings.Contains(out, "could not reload its configuration") {
			t.Errorf("%s ends with %d, want %d and the failed reload:\n%s", command, code, want, out)
		}
	}

	n.Stop()
}

// TestWhatExpiresWarnsUnasked starts a member whose invitation and certificate expire in an hour.
func TestWhatExpiresWarnsUnasked(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cert := filepath.Join(dir, "tls.crt")
	key := filepath.Join(dir, "tls.key")
	home := filepath.Join(dir, "reader")
	writeCertificate(t, cert, key)
	r := Bootstrap(t, Options{Voters: 1})
	r.MustBizra("federation", "invite", "--federation", filepath.Join(r.Voters[0].Home, "federation.json"), "--operator-key", r.Operator, "--out", home, "--valid", "1h")
	n := r.Add(home)
	n.StartUnready("--tls-cert", cert, "--tls-key", key)
	n.AwaitListening()
	secure := func(args ...string) string {
		out, errOut, _ := Run(t, "", "env", append([]string{"SSL_CERT_FILE=" + cert, built.bizra}, args...)...)
		return out + errOut
	}
	status := secure("status", "--node", n.Ready.HTTP)
	trusting := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // the test reads only metrics
	defer trusting.CloseIdleConnections()

	res, err := (&http.Client{Transport: trusting}).Get(n.Ready.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()

	metrics, _ := io.ReadAll(res.Body)
	for _, what := range []string{"certificate", "invitation"} {
		n.AwaitLog(0, "this node's "+what+" expires soon")
		if !strings.Contains(status, "The "+what+" of reader expires on") {
			t.Errorf("the status does not warn of the %s:\n%s", what, status)
		}
		if !regexp.MustCompile(`bizra_node_expiry_timestamp_seconds\{what="` + what + `"\} [1-9]`).Match(metrics) {
			t.Errorf("no metric has the date of the %s", what)
		}
	}

	// A new certificate counts although its file has the old time.
	was, err := os.Stat(cert)
	if err != nil {
		t.Fatal(err)
	}

	writeCertificate(t, cert, key)
	if err := os.Chtimes(cert, was.ModTime(), was.ModTime()); err != nil {
		t.Fatal(err)
	}
	if out := secure("status", "--node", n.Ready.HTTP); !strings.Contains(out, "member of region") {
		t.Errorf("with a new certificate that has the old time:\n%s", out)
	}
	if out, _, _ := r.Bizra("doctor", "--node", n.Ready.HTTP); !strings.Contains(out, "does not accept its certificate") {
		t.Errorf("the doctor's advice for an unknown issuer:\n%s", out)
	}
	n.Stop()
}
