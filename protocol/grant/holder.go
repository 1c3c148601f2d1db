package grant

import (
	"crypto/ed25519"
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// Consent is a public key with a signature by that key. Without it, an invitee could assign a role to someone else's
// key.
type Consent struct {
	Key       federation.Key
	Signature [64]byte
}

// consentMessage returns the bytes that a key signs to consent to being given a role. They name the proof's sender,
// usually an invitation, the holder who joins with it, and the key's purpose, so that the [Consent] cannot be reused
// for others.
func consentMessage(sender, holder federation.Key, purpose Purpose) []byte {
	return fmt.Appendf(nil, "bizra-consent/v1\n%v\n%v\n%s\n", sender, holder, purpose)
}

// SignConsent signs with key that holder, an invitee, may present that key for the given purpose when it redeems the
// invitation. Without such consent, an invitee could assign a role to someone else's key.
func SignConsent(key pci.Signer, invitation, holder federation.Key, purpose Purpose) (Consent, error) {
	signature, err := key.Sign(consentMessage(invitation, holder, purpose))
	if err != nil {
		return Consent{}, fmt.Errorf("sign with the %s key: %w", purpose, err)
	}
	return Consent{Key: key.Public(), Signature: signature}, nil
}

// verify reports whether c.Signature is c.Key's signature of the [consentMessage] for these arguments.
func (c Consent) verify(sender, holder federation.Key, purpose Purpose) bool {
	return ed25519.Verify(c.Key[:], consentMessage(sender, holder, purpose), c.Signature[:])
}

func (c Consent) toPayload() map[string]any {
	return map[string]any{"key": c.Key.String(), "signature": hex.EncodeToString(c.Signature[:])}
}

// Invitee is a party that redeems an invitation.
type Invitee struct {
	Role      Role                   // expected role; must match the invitation's
	Key       pci.Signer             // node, login, agent or workstation key
	Keys      map[Purpose]pci.Signer // additional keys
	Consents  map[Purpose]Consent    // additional keys that signed on another machine with [SignConsent]
	Label     string                 // a region's name, or a voter's preferred name
	Addresses []string               // multiaddrs without /p2p
}

// JoinDraft returns an unsigned access.join proof, which redeems an invitation. It must be signed with the invitation's
// key. Each of the invitee's keys signs its consent, so that nobody can enroll someone else's key.
func JoinDraft(d *federation.Document, region string, invitation federation.Key, invitee Invitee) (pci.Draft, error) {
	holder, err := SignConsent(invitee.Key, invitation, invitee.Key.Public(), holderKey)
	if err != nil {
		return pci.Draft{}, err
	}

	keys := map[string]any{string(holderKey): holder.toPayload()}
	for purpose, consent := range invitee.Consents { //detlint:allow it only fills another map
		keys[string(purpose)] = consent.toPayload()
	}
	for purpose, key := range invitee.Keys { //detlint:allow it only fills another map
		consent, err := SignConsent(key, invitation, holder.Key, purpose)
		if err != nil {
			return pci.Draft{}, err
		}
		keys[string(purpose)] = consent.toPayload()
	}

	data := basePayload(d, region)
	data["role"] = string(invitee.Role)
	data["keys"] = keys
	setOptional(data, "label", invitee.Label)
	if len(invitee.Addresses) > 0 {
		data["addresses"] = invitee.Addresses
	}
	return newDraft(d, action.AccessJoin, invitation, data)
}

// RenewDraft returns an unsigned proof that extends a lease, the temporary access that a reusable invitation gives, to
// [LeaseMillis] from now. The lease's holder must sign it.
func RenewDraft(d *federation.Document, region string, holder federation.Key) (pci.Draft, error) {
	return newDraft(d, action.AccessRenew, holder, basePayload(d, region))
}

// ReleaseDraft returns an unsigned proof that gives up a lease, the temporary access that a reusable invitation gives.
// The lease's holder must sign it.
func ReleaseDraft(d *federation.Document, region string, holder federation.Key) (pci.Draft, error) {
	return newDraft(d, action.AccessRelease, holder, basePayload(d, region))
}

// RegisterDraft returns an unsigned proof that registers an additional personal agent for a workstation, a user's
// machine. The workstation must sign it, and it includes the consent of the agent's key. The agent ID must start with
// [AgentPrefix].
func RegisterDraft(
	d *federation.Document, region string, workstation federation.Key, id string, agent pci.Signer,
) (pci.Draft, error) {
	consent, err := SignConsent(agent, workstation, workstation, agentKey)
	if err != nil {
		return pci.Draft{}, err
	}

	data := basePayload(d, region)
	data["agent_id"] = id
	data[string(agentKey)] = consent.toPayload()
	return newDraft(d, action.AccessRegister, workstation, data)
}

// ApproverDraft returns an unsigned proof that adds an approver key, which signs approvals of tool calls, to a
// workstation that has already joined the region. The workstation must sign it. The key remains pending until an
// operator accepts it.
func ApproverDraft(
	d *federation.Document, region string, workstation federation.Key, approver pci.Signer,
) (pci.Draft, error) {
	consent, err := SignConsent(approver, workstation, workstation, ApproverKey)
	if err != nil {
		return pci.Draft{}, err
	}

	data := basePayload(d, region)
	data[string(ApproverKey)] = consent.toPayload()
	return newDraft(d, action.AccessRegister, workstation, data)
}

// newDraft returns an unsigned proof for the named access.* action, to be signed by sender, the key of an invitation or
// of someone whom it admitted. It signs as a system agent, and claims full scores so that no minimum rejects it.
func newDraft(d *federation.Document, name string, sender federation.Key, data map[string]any) (pci.Draft, error) {
	value, err := pci.FromGo(data)
	return pci.Draft{
		AgentType: pci.AgentSAT, AgentID: SenderID(sender), Action: name, Data: value,
		PolicyHash: d.PolicyHash(), IhsanScore: 1, SNRScore: 1,
	}, err
}
