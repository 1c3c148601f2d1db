package status

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestExpiry_ReportsEarliestEndInCertificateChain(t *testing.T) {
	rp := &Reporter{}
	rp.TLS = &tls.Config{MinVersion: tls.VersionTLS13}
	if at, ok := rp.expiry(wire.ExpiresCertificate); ok {
		t.Errorf("without a certificate: %v, want no date", at)
	}

	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	var chain tls.Certificate
	for _, year := range []int{2032, 2031, 2033} {
		template := &x509.Certificate{NotAfter: time.Date(year, 1, 2, 0, 0, 0, 0, time.UTC)}
		der := check.Must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
		chain.Certificate = append(chain.Certificate, der)
	}

	rp.TLS.Certificates = []tls.Certificate{chain}
	if at, ok := rp.expiry(wire.ExpiresCertificate); !ok || at.Year() != 2031 {
		t.Errorf("got %v, %t; want the year 2031", at, ok)
	}
}
