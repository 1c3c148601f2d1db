package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
)

func TestChecker_AdvisesRecoveryAfterLostEntries(t *testing.T) {
	dir := fsmtest.New(4, 1).DataDir(t, "a", 0)
	wantAdvice := func(want string) {
		t.Helper()
		check := &checker{}
		err := check.local(t.Context(), &node.Config{DataDir: dir})
		if last := check.findings[len(check.findings)-1]; err != nil || !strings.Contains(last.Advice, want) {
			t.Errorf("the last finding is %+v, %v; want the advice %q", last, err, want)
		}
	}

	wantAdvice("Start the node")
	if err := os.WriteFile(filepath.Join(dir, datadir.FileLost), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantAdvice("bizra region recover")
}

// TestChecker_ReportsTLSCertificateValidity checks certificates that have expired or will expire soon.
func TestChecker_ReportsTLSCertificateValidity(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for name, c := range map[string]struct {
		from, until time.Time
		err         error
		state       wire.Severity
		says        string
	}{
		"good":         {now.Add(-day), now.Add(90 * day), nil, wire.SeverityOK, "valid until"},
		"ends soon":    {now.Add(-day), now.Add(certificateSoon - time.Hour), nil, wire.SeverityWarning, "valid until"},
		"expired":      {now.Add(-9 * day), now.Add(-day), nil, wire.SeverityFault, "expired on"},
		"begins later": {now.Add(day), now.Add(90 * day), nil, wire.SeverityFault, "not valid before"},
		"unreadable":   {now, now, errors.New("open tls.key: permission denied"), wire.SeverityFault, "permission denied"},
	} {
		check := &checker{}
		check.certificate(&tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Leaf: &x509.Certificate{NotBefore: c.from, NotAfter: c.until}}, c.err
		}})
		if len(check.findings) != 1 {
			t.Fatalf("%s: %+v, want one finding", name, check.findings)
		}

		f := check.findings[0]
		if f.Severity != c.state || !strings.Contains(f.Text, c.says) || (f.Advice == "") != (c.state == wire.SeverityOK) {
			t.Errorf("%s: %+v, want %s, %q, and what to do", name, f, c.state, c.says)
		}
	}
}
