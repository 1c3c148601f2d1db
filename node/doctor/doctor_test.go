package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// TestDoctorOfACertificate checks certificates that have expired or will expire soon.
func TestDoctorOfACertificate(t *testing.T) {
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
		"expired":      {now.Add(-9 * day), now.Add(-day), nil, wire.SeverityFault, "it expired on"},
		"begins later": {now.Add(day), now.Add(90 * day), nil, wire.SeverityFault, "it is valid only from"},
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
