package entry

import (
	"fmt"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
)

// AgentIDBytesMax is the maximum length of an agent ID, in bytes.
const AgentIDBytesMax = 256

// RegionNameBytesMax is the maximum length of a region name, in bytes.
const RegionNameBytesMax = 63

// CheckRegion records an error in data unless data.region equals region.
func CheckRegion(data *pci.Object, region string) {
	if named := data.Text("region", RegionNameBytesMax); named != region {
		data.Failf("data.region is %q, but this proof was sent to region %q", named, region)
	}
}

// ReadSessionID reads and checks data.session.
func ReadSessionID(o *pci.Object) string {
	id := o.Text("session", session.IDBytesMax)
	if !IsSessionID(id) {
		o.Failf("data.session %q must be 1 to %d ASCII letters, digits, '.', '_' or '-'", id, session.IDBytesMax)
	}
	return id
}

// IsSessionID reports whether id is a well-formed session ID.
func IsSessionID(id string) bool {
	for i := range len(id) {
		switch c := id[i]; {
		case 'A' <= c && c <= 'Z', 'a' <= c && c <= 'z', '0' <= c && c <= '9', c == '.', c == '_', c == '-':
		default:
			return false
		}
	}
	return id != "" && len(id) <= session.IDBytesMax
}

// ReadAgentID reads data.agent_id, and checks it with [CheckAgentID].
func ReadAgentID(o *pci.Object) string {
	id := o.Text("agent_id", AgentIDBytesMax)
	if err := CheckAgentID(id); err != nil {
		o.Failf("data.agent_id: %v", err)
	}
	return id
}

// CheckAgentID validates an agent ID, which must be 1 to 256 bytes long and must not contain control characters or ':'.
func CheckAgentID(id string) error {
	if id == "" || len(id) > AgentIDBytesMax {
		return fmt.Errorf("an agent ID must be 1 to %d bytes, not %d", AgentIDBytesMax, len(id))
	}
	for _, r := range id {
		isC0Control := r < 0x20
		isDeleteOrC1Control := r >= 0x7f && r < 0xa0
		if isC0Control || isDeleteOrC1Control || r == ':' {
			return fmt.Errorf("an agent ID must not contain control characters or ':'")
		}
	}
	return nil
}

// CheckStandalone validates a proof whose action does not extend a session, and so must name its region instead of a
// previous step. It records an error in data unless data.region equals region and payload.state_hash is empty.
func CheckStandalone(data *pci.Object, env *pci.Envelope, region string) {
	CheckRegion(data, region)

	// session.open is the exception: its state_hash is the digest of the federation document.
	if env.Payload.StateHash != "" && env.Payload.Action != action.SessionOpen {
		data.Failf("payload.state_hash must be empty for %s", env.Payload.Action)
	}
}

// readStandalone parses the payload.data of a proof that was sent to region. read parses the fields that are specific
// to the action. readStandalone makes the same checks as the state machine, in the same order. The action must not
// extend a session. Nor may it be region.voter, for which data.op determines whether there are cosigners.
func readStandalone[T any](env *pci.Envelope, region string, read func(name string, data *pci.Object) T) (T, error) {
	name := env.Payload.Action
	data := pci.ReadObject(env.Payload.Data)
	parsed := read(name, data)

	// Such a proof may carry the signatures of further operators in "cosigners". Reading the field validates it, and
	// keeps Done from rejecting it as unknown.
	if action.ChangesRegion(name, "") {
		federation.ReadCosigners(data)
	}

	CheckStandalone(data, env, region)
	return parsed, data.Done()
}

// ReadReason reads data.reason, which is either a string or the [attachment.Digest] of an erasable, off-ledger text. It
// returns the string or the digest's string form, or "" if the field is missing.
func ReadReason(o *pci.Object) string {
	const name = "reason"
	if v, _ := o.Any(name); v.Kind() == pci.ObjectKind {
		d, ok := attachment.ParseDigest(v)
		if !ok {
			o.Failf("data.%s must be a string, or an attachment digest with the fields sha256, length and entropy",
				name)
		}
		return d.String()
	}
	return o.OptionalText(name, session.ReasonBytesMax)
}
