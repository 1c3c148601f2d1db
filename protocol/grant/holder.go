package grant

import (
	"crypto/ed25519"
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// Consent is a key with its signature. Without it, an invitee could give a role to somebody else's key.
type Consent struct {
	Key       federation.Key
	Signature [64]byte
}

func consentText(sender, holder federation.Key, purpose Purpose) []byte {
	return fmt.Appendf(nil, "bizra-consent/v1\n%v\n%v\n%s\n", sender, holder, purpose)
}

// SignConsent agrees that a holder brings key, for a purpose, when it uses an invitation.
func SignConsent(key pci.Signer, invitation, holder federation.Key, purpose Purpose) (Consent, error) {
	signature, err := key.Sign(consentText(invitation, holder, purpose))
	if err != nil {
		return Consent{}, fmt.Errorf("sign with the %s key: %w", purpose, err)
	}
	return Consent{Key: key.Public(), Signature: signature}, nil
}

func (c Consent) valid(sender, holder federation.Key, purpose Purpose) bool {
	return ed25519.Verify(c.Key[:], consentText(sender, holder, purpose), c.Signature[:])
}

func (c Consent) data() map[string]any {
	return map[string]any{"key": c.Key.String(), "signature": hex.EncodeToString(c.Signature[:])}
}

// Invitee is who uses an invitation.
type Invitee struct {
	Role      Role                   // that it expects; it must be the invitation's
	Key       pci.Signer             // a node's, a login's, an agent's or a workstation's
	Keys      map[Purpose]pci.Signer // further keys
	Consents  map[Purpose]Consent    // further keys that have signed on another machine, with [SignConsent]
	Label     string                 // a region's name, or the name that a voter would like
	Addresses []string               // multiaddrs without /p2p
}

// JoinDraft returns the proof of access.join. The invitation's key must sign it.
func JoinDraft(d *federation.Document, region string, invitation federation.Key, n Invitee) (pci.Draft, error) {
	holder, err := SignConsent(n.Key, invitation, n.Key.Public(), holderKey)
	if err != nil {
		return pci.Draft{}, err
	}

	keys := map[string]any{string(holderKey): holder.data()}
	for purpose, consent := range n.Consents { //detlint:allow it only fills another map
		keys[string(purpose)] = consent.data()
	}
	for purpose, key := range n.Keys { //detlint:allow it only fills another map
		consent, err := SignConsent(key, invitation, holder.Key, purpose)
		if err != nil {
			return pci.Draft{}, err
		}
		keys[string(purpose)] = consent.data()
	}

	data := dataFor(d, region)
	data["role"] = string(n.Role)
	data["keys"] = keys
	setOptional(data, "label", n.Label)
	if len(n.Addresses) > 0 {
		data["addresses"] = n.Addresses
	}
	return draft(d, action.AccessJoin, invitation, data)
}

// RenewDraft returns the proof that extends a lease to [LeaseMillis] from now. The holder must sign it.
func RenewDraft(d *federation.Document, region string, holder federation.Key) (pci.Draft, error) {
	return draft(d, action.AccessRenew, holder, dataFor(d, region))
}

// ReleaseDraft returns the proof that ends a lease. The holder must sign it.
func ReleaseDraft(d *federation.Document, region string, holder federation.Key) (pci.Draft, error) {
	return draft(d, action.AccessRelease, holder, dataFor(d, region))
}

// RegisterDraft returns the proof with which a workstation registers a further agent, of type PAT. The workstation must
// sign it. The id must begin with [AgentPrefix].
func RegisterDraft(
	d *federation.Document, region string, laptop federation.Key, id string, agent pci.Signer,
) (pci.Draft, error) {
	consent, err := SignConsent(agent, laptop, laptop, agentKey)
	if err != nil {
		return pci.Draft{}, err
	}

	data := dataFor(d, region)
	data["agent_id"] = id
	data[string(agentKey)] = consent.data()
	return draft(d, action.AccessRegister, laptop, data)
}

// ApproverDraft returns the proof with which a workstation brings an approver key after it has joined. The workstation
// must sign it. The key waits until an operator accepts it.
func ApproverDraft(
	d *federation.Document, region string, laptop federation.Key, approver pci.Signer,
) (pci.Draft, error) {
	consent, err := SignConsent(approver, laptop, laptop, ApproverKey)
	if err != nil {
		return pci.Draft{}, err
	}

	data := dataFor(d, region)
	data[string(ApproverKey)] = consent.data()
	return draft(d, action.AccessRegister, laptop, data)
}

func draft(d *federation.Document, name string, sender federation.Key, data map[string]any) (pci.Draft, error) {
	value, err := pci.FromGo(data)
	return pci.Draft{
		AgentType: pci.AgentSAT, AgentID: SenderID(sender), Action: name, Data: value,
		PolicyHash: d.Constitution.PolicyHash(), IhsanScore: 1, SNRScore: 1,
	}, err
}
