package e2e

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// writeCertificate writes a new self-signed certificate for 127.0.0.1, and its key.
func writeCertificate(t *testing.T, cert, key string) {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	about := &x509.Certificate{
		SerialNumber:          big.NewInt(time.Now().UnixNano()),
		NotAfter:              time.Now().Add(time.Hour),
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA:                  true,
		BasicConstraintsValid: true,
	}

	c, err1 := x509.CreateCertificate(rand.Reader, about, about, k.Public(), k)
	p, err2 := x509.MarshalPKCS8PrivateKey(k)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: p}), 0o600),
		os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c}), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestTLS sends requests over HTTPS, and replaces the certificate while the node runs.
func TestTLS(t *testing.T) {
	t.Parallel()
	cert, key := filepath.Join(t.TempDir(), "tls.crt"), filepath.Join(t.TempDir(), "tls.key")
	writeCertificate(t, cert, key)
	r := Bootstrap(t, Options{Voters: 1})
	n := r.Voters[0]
	n.Stop()
	n.StartUnready("--tls-cert", cert, "--tls-key", key)
	n.AwaitListening()
	if !strings.HasPrefix(n.Ready.HTTP, "https://") {
		t.Fatalf("the node listens at %s, want https://…", n.Ready.HTTP)
	}

	status := func(authority string) (string, error) {
		c := exec.CommandContext(t.Context(), builtPrograms(t).bizra, "status", "--node", n.Ready.HTTP)
		c.Env = append(os.Environ(), "SSL_CERT_FILE="+authority)
		out, err := c.CombinedOutput()
		return string(out), err
	}
	if out, err := status(cert); err != nil {
		t.Fatalf("with the right authority: %v\n%s", err, out)
	}
	if out, err := status(os.DevNull); err == nil || !strings.Contains(out, "certificate") {
		t.Errorf("without an authority: %v\n%s", err, out)
	}

	settings := filepath.Join(t.TempDir(), "node.yaml") // the doctor trusts the certificate in this file
	if err := os.WriteFile(settings, fmt.Appendf(nil, "data-dir: %s\nhttp: %s\ntls-cert: %s\ntls-key: %s\n", n.DataDir, strings.TrimPrefix(n.Ready.HTTP, "https://"), cert, key), 0o600); err != nil {
		t.Fatal(err)
	}

	Await(t, "wait until the doctor finds no fault", func(context.Context) error {
		if out, errOut, code := r.Bizra("doctor", "--config", settings); code != 0 || !strings.Contains(out, "all nodes are running") || !regexp.MustCompile(`warning +certificate +valid until`).MatchString(out) {
			return fmt.Errorf("it ends with %d:\n%s%s", code, out, errOut)
		}
		return nil
	})

	old := filepath.Join(t.TempDir(), "old.crt")
	if err := os.Rename(cert, old); err != nil {
		t.Fatal(err)
	}
	if out, err := status(old); err != nil {
		t.Errorf("while the file is away: %v\n%s", err, out)
	}

	writeCertificate(t, cert, key)
	if out, err := status(cert); err != nil {
		t.Errorf("with the new certificate: %v\n%s", err, out)
	}
	if out, err := status(old); err == nil {
		t.Errorf("the node still has the old certificate\n%s", out)
	}

	current, err := os.ReadFile(cert)
	if err := errors.Join(err, os.WriteFile(old, current, 0o600)); err != nil {
		t.Fatal(err)
	}

	writeCertificate(t, cert, filepath.Join(t.TempDir(), "other.key"))
	if out, err := status(old); err != nil {
		t.Errorf("with a certificate that does not fit its key: %v\n%s", err, out)
	}

	n.AwaitLog(0, "using the previous TLS certificate")
	n.Stop()
}
