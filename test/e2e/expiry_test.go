package e2e

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/storage/userfile"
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

// TestExpiry_WarnsOfGrantAndCert starts a read replica whose invitation and certificate expire in an hour.
func TestExpiry_WarnsOfGrantAndCert(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cert := filepath.Join(dir, "tls.crt")
	key := filepath.Join(dir, "tls.key")
	dataDir := filepath.Join(dir, "a-reader")
	writeCertificate(t, cert, key)
	r := Bootstrap(t, Options{Voters: 1})
	r.grantForAnHour(dataDir)
	n := r.Add(dataDir)
	n.StartUnready("--tls-cert", cert, "--tls-key", key, "--join", r.Voters[0].Ready.Address)
	n.AwaitListening()
	n.AwaitLog(0, "this node's invitation has expired or will expire soon")
	secure := func(args ...string) string {
		out, errOut, _ := Run(t, "", "env", append([]string{"SSL_CERT_FILE=" + cert, builtPrograms(t).bizra}, args...)...)
		return out + errOut
	}
	status := secure("status", "--node", n.Ready.HTTP)
	for _, what := range []string{"certificate", "invitation"} {
		n.AwaitLog(0, "this node's "+what+" has expired or will expire soon")
		if !strings.Contains(status, "The "+what+" of a-reader expires on") {
			t.Errorf("the status does not warn of the %s:\n%s", what, status)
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
	if out := secure("status", "--node", n.Ready.HTTP); !strings.Contains(out, "read-replica of region") {
		t.Errorf("with a new certificate that has the old time:\n%s", out)
	}
	if out, _, _ := r.Bizra("doctor", "--node", n.Ready.HTTP); !strings.Contains(out, "does not trust its certificate") {
		t.Errorf("the doctor's advice for an unknown issuer:\n%s", out)
	}
	n.Stop()
}

// grantForAnHour makes the data directory of a read replica whose access expires.
func (r *Region) grantForAnHour(dir string) {
	r.t.Helper()
	key, err1 := pci.LoadKey(r.Operator)
	doc, err2 := userfile.ReadDocument(r.Document)
	if err := errors.Join(err1, err2); err != nil {
		r.t.Fatal(err)
	}

	err1 = setup.NewReadReplica(doc, key.Public(), dir)
	nodeKey, err2 := pci.LoadKey(filepath.Join(dir, "node.key"))
	if err := errors.Join(err1, err2); err != nil {
		r.t.Fatal(err)
	}

	operator := &operate.Operator{Client: r.Voters[0].Client(), Key: key}
	item := grant.Item{Role: grant.ReadReplica, Key: nodeKey.Public(), ValidMillis: grant.HourMillis}
	if _, err := operator.Grant(r.t.Context(), item); err != nil {
		r.t.Fatal(err)
	}
}
