package status

import (
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	expiryCheckInterval = time.Minute
	expiryLogInterval   = 24 * time.Hour
)

// expiringCredentials lists what a node needs and what has a date of expiry. The status and the log show each.
func expiringCredentials() []string { return []string{wire.ExpiresCertificate, wire.ExpiresInvitation} }

// expiry returns when one of [expiringCredentials] ends. ok is false if the node has none.
func (rp *Reporter) expiry(what string) (at time.Time, ok bool) {
	switch {
	case what == wire.ExpiresInvitation && rp.Roster.Raft() == nil: // a voter needs none
		held, err := fsm.Query(rp.State, func(v *fsm.View) (*grant.Grant, error) {
			return v.Registry().GrantByKey(rp.DataDir.NodeKey.Public())
		})
		if err == nil && held.Role == grant.ReadReplica && held.ExpiresMillis != 0 && !held.Leased {
			return time.UnixMilli(held.ExpiresMillis), true
		}
	case what == wire.ExpiresCertificate && rp.TLS != nil:
		for _, der := range rp.certificateChain() { // an intermediate certificate may end first
			if c, err := x509.ParseCertificate(der); err == nil && (!ok || c.NotAfter.Before(at)) {
				at = c.NotAfter
				ok = true
			}
		}
	}
	return at, ok
}

func (rp *Reporter) certificateChain() [][]byte {
	if rp.TLS.GetCertificate != nil {
		if c, err := rp.TLS.GetCertificate(&tls.ClientHelloInfo{}); err == nil && c != nil {
			return c.Certificate
		}
	}
	if len(rp.TLS.Certificates) > 0 {
		return rp.TLS.Certificates[0].Certificate
	}
	return nil
}

func (rp *Reporter) listExpiries() (list []wire.Expiry) {
	for _, what := range expiringCredentials() {
		if at, ok := rp.expiry(what); ok {
			list = append(list, wire.Expiry{What: what, At: at.UTC().Format(time.RFC3339)})
		}
	}
	return list
}

// logExpiries warns once a day of what expires soon. Only the caller of [Reporter.LogReadiness] may call it.
func (rp *Reporter) logExpiries(now time.Time) {
	// A read replica reads the end of its access in the ledger, so it must have one first.
	if now.Before(rp.expiryCheck) || rp.ledgerSize() == 0 {
		return
	}
	rp.expiryCheck = now.Add(expiryCheckInterval)
	for _, what := range expiringCredentials() {
		if at, ok := rp.expiry(what); ok && at.Sub(rp.Wall()) < wire.ExpiryWarningPeriod {
			rp.expiryCheck = now.Add(expiryLogInterval)
			rp.Logger.Warn("this node's "+what+" has expired or will expire soon; run `bizra status` for "+
				"renewal instructions",
				"expires", at.UTC().Format(time.RFC3339))
		}
	}
}
