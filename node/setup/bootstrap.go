package setup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const pollInterval = time.Second

// Name names a region. Federation is "" if an invitation says which one it is.
type Name struct {
	Federation string `json:"federation"`
	Region     string `json:"region"`
}

// ParseName parses FEDERATION/REGION, or REGION alone.
func ParseName(text string) (Name, error) {
	first, second, hasBoth := strings.Cut(text, "/")
	switch {
	case hasBoth && federation.IsName(first) && federation.IsName(second):
		return Name{Federation: first, Region: second}, nil
	case federation.IsName(text):
		return Name{Region: text}, nil
	default:
		return Name{}, fmt.Errorf("%.24q: must be FEDERATION/REGION, such as acme/eu, or REGION with --join; "+
			"each name can contain up to 63 characters from a-z, 0-9, '.' and '-'", text)
	}
}

// String returns the text that [ParseName] reads.
func (n Name) String() string { return strings.TrimPrefix(n.Federation+"/"+n.Region, "/") }

// faultRefused means that the server does not use the caller's keys, so the caller can delete them.
const faultRefused = "refused"

// request is what a login sends to a waiting server. Without consents, it only checks the invitation code.
type request struct {
	Secret       [32]byte                        `cbor:"1,keyasint"`
	Consents     map[grant.Purpose]grant.Consent `cbor:"2,keyasint,omitempty"` // operator, recovery and login keys
	Constitution []byte                          `cbor:"3,keyasint,omitempty"` // canonical; for a new federation
}

// response says how far a waiting server is.
type response struct {
	Invitation federation.Key `cbor:"1,keyasint"` // which the consents must name; zero for a new federation
	Requested  bool           `cbor:"2,keyasint"` // the federation has recorded the request, with these two keys
	LogKey     federation.Key `cbor:"3,keyasint"`
	CosignKey  federation.Key `cbor:"4,keyasint"`
}

// keyring has the public keys of a new region, except that of its server.
type keyring map[grant.Purpose]federation.Key

func keyringOf(consents map[grant.Purpose]grant.Consent, log, cosign federation.Key) keyring {
	keys := keyring{grant.LogKey: log, grant.CosignKey: cosign}
	for _, purpose := range []grant.Purpose{grant.OperatorKey, grant.RecoveryKey, grant.LoginKey} {
		keys[purpose] = consents[purpose].Key
	}
	return keys
}

// region returns the region as a document lists it, without a generation.
func (k keyring) region(name string, server federation.Key, addresses []string) *federation.Region {
	region := &federation.Region{
		Name:        name,
		LogKey:      k[grant.LogKey],
		CosignKey:   k[grant.CosignKey],
		Operators:   []federation.Key{k[grant.OperatorKey]},
		RecoveryKey: k[grant.RecoveryKey],
		Voters:      []federation.Voter{{Name: name + "-1", NodeKey: server, Addresses: addresses}},
	}
	if login, ok := k[grant.LoginKey]; ok {
		region.Logins = []federation.Login{{Operator: k[grant.OperatorKey], Key: login}}
	}
	return region
}

// Fingerprint returns the text by which people recognize all keys of a new region.
func Fingerprint(region *federation.Region) string {
	keys := [][32]byte{
		connect.WithPurpose(grant.LogKey, region.LogKey),
		connect.WithPurpose(grant.CosignKey, region.CosignKey),
	}
	if region.RecoveryKey != (federation.Key{}) {
		keys = append(keys, connect.WithPurpose(grant.RecoveryKey, region.RecoveryKey))
	}

	for _, operator := range region.Operators {
		keys = append(keys, connect.WithPurpose(grant.OperatorKey, operator))
	}
	for _, login := range region.Logins {
		keys = append(keys, connect.WithPurpose(grant.LoginKey, login.Key))
	}
	for _, voter := range region.Voters {
		keys = append(keys, voter.NodeKey)
	}
	return connect.Fingerprint(keys...)
}

// sameKeys reports whether two regions have the same keys for the same purposes, and no others.
func sameKeys(a, b *federation.Region) bool {
	sameVoter := func(x, y federation.Voter) bool { return x.NodeKey == y.NodeKey }
	sameSigners := slices.Equal(a.Keys(), b.Keys()) && a.RecoveryKey == b.RecoveryKey
	return sameSigners && slices.Equal(a.Logins, b.Logins) && slices.EqualFunc(a.Voters, b.Voters, sameVoter)
}

// firstDocument returns version 1 of a federation's document. rules is a constitution in canonical form.
func firstDocument(name string, rules []byte, region *federation.Region) (*federation.Document, error) {
	law, err := constitution.ParseCanonical(rules)
	if err != nil {
		return nil, err
	}

	doc := &federation.Document{Version: 1, Name: name, Constitution: *law, Regions: []federation.Region{*region}}
	if err := doc.Check(); err != nil {
		return nil, err
	}
	return doc, nil
}

// suppressRepeats returns a function that calls note unless the text is the same as last time.
func suppressRepeats(note func(format string, args ...any)) func(format string, args ...any) {
	last := ""
	return func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); text != last {
			last = text
			note("%s", text)
		}
	}
}

// findListedRegion returns the region of a document that has the same name and bootstrap voter, or nil.
func findListedRegion(doc *federation.Document, region *federation.Region) *federation.Region {
	if listed, ok := doc.Region(region.Name); ok && listed.Voters[0].NodeKey == region.Voters[0].NodeKey {
		return listed
	}
	return nil
}
