package p2p

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
)

// Limits of invitations.
const (
	InvitationBytesMax   = 2 << 10
	invitationVersion    = 1
	invitationDepthMax   = 2
	invitationDomain     = "bizra-invitation-v1:"
	invitationNameMax    = 63
	invitationExpiresMax = 253402300799999 // end of the year 9999
	AdmissionsMax        = 4096            // invited nodes that a node knows at once
)

// RoleMember is the only role that an invitation can give. Voters need a region.voter action.
const RoleMember = "member"

// Errors of invitations; test with errors.Is.
var (
	// ErrInvitation is wrapped by every error about an invalid invitation.
	ErrInvitation = errors.New("invitation refused")
	// ErrAdmissionsFull means that the node knows [AdmissionsMax] invited nodes already.
	ErrAdmissionsFull = errors.New("too many invited nodes")
)

// Invitation is an operator's signed statement that a node belongs to the operator's region until it expires. It is for
// nodes that the federation document doesn't list. The node shows it to each peer. It is useless without the node's
// key, so it need not be kept secret.
//
// If the node has used a join token, the invitation names the token and has no signature. The operator's signature is
// then in the ledger, and only [Access.Admit] can tell whether the invitation is genuine.
type Invitation struct {
	Federation    string         // the document's name
	Region        string         // the inviting region
	Node          federation.Key // the invited node's identity
	Role          string         // always RoleMember
	ExpiresMillis int64          // Unix time from which it is invalid
	Operator      federation.Key // the signer
	Signature     [64]byte       // Ed25519 over BLAKE3-256("bizra-invitation-v1:" ‖ canonical JSON without signature)
	Token         federation.Key // public key of the join token; zero if the invitation is signed
}

// HasToken reports whether the ledger confirms the invitation, instead of a signature.
func (inv *Invitation) HasToken() bool { return inv.Token != federation.Key{} }

// SignInvitation returns the invitation with the operator and the signature set.
func SignInvitation(inv Invitation, operator pci.Signer) (Invitation, error) {
	inv.Operator = operator.Public()
	inv.Role = cmp.Or(inv.Role, RoleMember)
	if err := inv.check(); err != nil {
		return Invitation{}, err
	}

	digest := inv.digest()
	signature, err := operator.Sign(digest[:])
	if err != nil {
		return Invitation{}, fmt.Errorf("sign the invitation: %w", err)
	}

	inv.Signature = signature
	return inv, nil
}

// fields lists the members of the canonical JSON. The operator signs all of them except the signature.
func (inv *Invitation) fields(m *pci.Fields, signed bool) {
	m.Int("expires_ms", &inv.ExpiresMillis)
	m.Text("federation", &inv.Federation, invitationNameMax)
	m.Hex("node", inv.Node[:])
	m.Hex("operator", inv.Operator[:])
	m.Text("region", &inv.Region, invitationNameMax)
	m.Text("role", &inv.Role, invitationNameMax)
	if inv.HasToken() || m.Has("token") {
		m.Hex("token", inv.Token[:])
		if !inv.HasToken() {
			m.Fault("token must not be zero")
		}
	} else if signed {
		m.Hex("signature", inv.Signature[:])
	}

	version := int64(invitationVersion)
	m.Int("v", &version)
	if version != invitationVersion {
		m.Fault("invitation version %d is not supported; this program supports version %d", version, invitationVersion)
	}
}

func (inv *Invitation) digest() [32]byte {
	return blake3.Sum256(pci.AppendObject([]byte(invitationDomain), func(m *pci.Fields) { inv.fields(m, false) }))
}

// Canonical returns the canonical JSON.
func (inv *Invitation) Canonical() []byte {
	return pci.AppendObject(nil, func(m *pci.Fields) { inv.fields(m, true) })
}

func (inv *Invitation) check() error {
	switch {
	case inv.Federation == "" || len(inv.Federation) > invitationNameMax:
		return fmt.Errorf("%w: the federation's name must have 1 to %d bytes", ErrInvitation, invitationNameMax)
	case inv.Region == "" || len(inv.Region) > invitationNameMax:
		return fmt.Errorf("%w: the region's name must have 1 to %d bytes", ErrInvitation, invitationNameMax)
	case inv.Role != RoleMember:
		return fmt.Errorf("%w: role %q is not possible; the only role is %q",
			ErrInvitation, abbreviate(inv.Role), RoleMember)
	case inv.ExpiresMillis <= 0 || inv.ExpiresMillis > invitationExpiresMax:
		return fmt.Errorf("%w: expires_ms is %d; it must be from 1 to %d",
			ErrInvitation, inv.ExpiresMillis, int64(invitationExpiresMax))
	}
	return nil
}

// ParseInvitation parses an invitation in JSON with any spacing. [Invitation.Verify] checks it.
func ParseInvitation(data []byte) (Invitation, error) {
	v, err := pci.Parse(data, pci.Limits{BytesMax: InvitationBytesMax, DepthMax: invitationDepthMax})
	if err != nil {
		return Invitation{}, fmt.Errorf("%w: %w", ErrInvitation, err)
	}

	var inv Invitation
	o := pci.ReadObject(v)
	o.Read(func(m *pci.Fields) { inv.fields(m, true) })
	if err := o.Done(); err != nil {
		return Invitation{}, fmt.Errorf("%w: %w", ErrInvitation, err)
	}
	if err := inv.check(); err != nil {
		return Invitation{}, err
	}
	return inv, nil
}

// Verify checks the federation, the region, the operator, the signature and the time. It does not look for a token in
// the ledger.
func (inv *Invitation) Verify(d *federation.Document, now time.Time) error {
	return cmp.Or(inv.check(), inv.checkDocument(d), inv.checkTime(now), inv.checkSignature())
}

func (inv *Invitation) checkTime(now time.Time) error {
	if expires := time.UnixMilli(inv.ExpiresMillis); !now.Before(expires) {
		return fmt.Errorf("%w: %w: it expired at %s; ask an operator of region %q for a new one",
			ErrInvitation, ErrInvitationExpired, expires.UTC().Format(time.RFC3339), inv.Region)
	}
	return nil
}

func (inv *Invitation) checkSignature() error {
	digest := inv.digest()
	if !inv.HasToken() && !ed25519.Verify(inv.Operator[:], digest[:], inv.Signature[:]) {
		return fmt.Errorf("%w: the signature of operator %v is wrong", ErrInvitation, inv.Operator)
	}
	return nil
}

func (inv *Invitation) checkDocument(d *federation.Document) error {
	if d == nil {
		return fmt.Errorf("%w: this node has no federation document yet to check it", ErrInvitation)
	}
	if inv.Federation != d.Name {
		return fmt.Errorf("%w: it is for federation %q, and this node belongs to %q",
			ErrInvitation, abbreviate(inv.Federation), d.Name)
	}

	r, ok := d.Region(inv.Region)
	if !ok {
		return fmt.Errorf("%w: federation %q has no region %q", ErrInvitation, d.Name, abbreviate(inv.Region))
	}
	if !r.IsOperator(inv.Operator) {
		return fmt.Errorf("%w: key %v is not an operator of region %q", ErrInvitation, inv.Operator, inv.Region)
	}
	return nil
}

// Credential is an invitation that was verified against a document, except for its expiry time and its token. It is
// immutable, so nodes in one process can share it.
type Credential struct {
	Invitation Invitation
	peer       peer.ID
	canonical  []byte
	expires    time.Time
}

// Canonical returns the invitation's canonical JSON. The caller must not change it.
func (c *Credential) Canonical() []byte { return c.canonical }

// NewCredential parses an invitation and verifies it against a document. Errors wrap [ErrInvitation].
func NewCredential(data []byte, d *federation.Document) (*Credential, error) {
	inv, err := ParseInvitation(data)
	if err == nil {
		err = inv.checkDocument(d)
	}
	if err == nil {
		err = inv.checkSignature()
	}
	if err != nil {
		return nil, err
	}

	id := PeerID(inv.Node)

	// Substrings would keep the whole text in memory.
	inv.Federation = strings.Clone(inv.Federation)
	inv.Region = strings.Clone(inv.Region)
	inv.Role = strings.Clone(inv.Role)

	return &Credential{
		Invitation: inv,
		peer:       id,
		canonical:  inv.Canonical(),
		expires:    time.UnixMilli(inv.ExpiresMillis),
	}, nil
}

// Admit makes a peer a [Member] until its invitation expires, or until a new document no longer lists the operator. The
// invitation may come from the peer or from others. Errors wrap [ErrInvitation] or [ErrAdmissionsFull].
func (a *Access) Admit(id peer.ID, invitation []byte) (*Credential, error) {
	if known, ok := a.Invited(id); ok && bytes.Equal(known.canonical, invitation) {
		return known, nil // the common case: peers show their invitation in each exchange
	}

	d := a.Document()
	credential, err := a.cfg.Credential(invitation, d)
	if err != nil {
		return nil, err
	}

	now := time.Now()
	switch {
	case credential.Invitation.Region != a.cfg.Region:
		return nil, fmt.Errorf("%w: it is for region %q, and this node belongs to %q",
			ErrInvitation, credential.Invitation.Region, a.cfg.Region)
	case credential.peer != id:
		return nil, fmt.Errorf("%w: it names node %v, and the peer is %v",
			ErrInvitation, credential.Invitation.Node, id)
	case credential.Invitation.HasToken() && !a.cfg.InLedger(credential.Invitation):
		return nil, fmt.Errorf("%w: this node's ledger does not show that the node has used the token", ErrInvitation)
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	// Check again under the mutex, because the document may have changed.
	if current := a.Document(); current != d {
		if err := credential.Invitation.checkDocument(current); err != nil {
			return nil, err
		}
	}

	if err := credential.Invitation.checkTime(now); err != nil {
		return nil, err
	}

	// Others may pass on an older invitation of the peer. It must not shorten the admission.
	known := a.admitted[id]
	if known != nil && !credential.expires.After(known.expires) {
		return credential, nil
	}
	if known == nil && len(a.admitted) >= AdmissionsMax {
		maps.DeleteFunc(a.admitted, func(_ peer.ID, ad *Credential) bool { return !now.Before(ad.expires) })
		if len(a.admitted) >= AdmissionsMax {
			return nil, fmt.Errorf("%w: at most %d are allowed", ErrAdmissionsFull, AdmissionsMax)
		}
	}

	a.admitted[id] = credential
	a.admissions++
	if admitted, ok := a.awaited[id]; ok {
		delete(a.awaited, id)
		close(admitted)
	}
	return credential, nil
}

// awaitedMax limits the strangers whose admission is awaited. Others are refused at once.
const awaitedMax = 64

// awaitAdmission returns when the peer is admitted or ctx ends. It returns at once if another call waits for the same
// peer.
func (a *Access) awaitAdmission(ctx context.Context, p peer.ID) {
	a.mu.Lock()
	if a.admitted[p] != nil || a.awaited[p] != nil || len(a.awaited) >= awaitedMax {
		a.mu.Unlock()
		return
	}

	admitted := make(chan struct{})
	a.awaited[p] = admitted
	a.mu.Unlock()
	select {
	case <-admitted:
	case <-ctx.Done():
		a.mu.Lock()
		if a.awaited[p] == admitted {
			delete(a.awaited, p)
		}
		a.mu.Unlock()
	}
}

// Dismiss forgets the invitation of a member. The member can show it again.
func (a *Access) Dismiss(p peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.admitted, p)
	a.admissions++
}

// Invited returns the valid invitation of a member.
func (a *Access) Invited(p peer.ID) (*Credential, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	ad, ok := a.admitted[p]
	if !ok || !time.Now().Before(ad.expires) {
		return nil, false
	}
	return ad, true
}
