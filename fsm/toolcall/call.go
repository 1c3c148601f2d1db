// Package toolcall parses the part of a proof that describes a tool call, and establishes the facts that the FATE gate
// scores.
//
// It combines what the sender signed with the leader's analysis, and applies the rules of the policy. It never removes
// a signed effect or lowers a signed amount. It is stateless: the caller tracks limits and checks approvals.
package toolcall

import (
	"slices"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// Limits on payload.data.
const (
	toolBytesMax        = 1024
	descriptionBytesMax = 4 << 10 // of a description or a rationale
	metaFieldsMax       = 64
	serialNumberMax     = 1 << 52 // JSON's numbers are exact up to 2^53
	serialIDBytesMax    = 16
	tagBytes            = 16 // of a conversation's tag, before it is encoded
)

// Call has the fields of payload.data that describe a tool call. [Call.CollectFacts] adds to its effects and amounts.
type Call struct {
	Tool     string
	Effects  []effect.Effect  // nil if none were given
	Amounts  []outcome.Amount // sorted by argument
	Needs    effect.Resource  // data.resource
	Approval Approval
	Request  *[32]byte // ID of the call, if it requests approval or is a memory

	// Conversation is the keyed tag of the call's conversation, or empty. The sender chooses it.
	Conversation string

	Key          *[32]byte // digest of the attachment with the idempotency key, or nil
	EarlierRules []string  // if the call is a retry, the rules that held its first attempt

	InputIsAttached bool // data.input is the digest of an attachment

	Spent         budget.Amount
	Serial        Serial
	Observation   float64
	Observed      bool
	DeniedLocally bool // the agent's machine reports that a rule denied the call

	// [Call.ApplyRules] sets these.
	ApprovalRules []*effect.Rule // the rules that require approval
	Forbidden     bool           // a rule without a limit denies the call

	hasInput           bool
	decisiveConditions []string // IDs in cleared that kept an enforced rule from applying
	targets            effect.Targets
	falseConditions    []string // IDs of the conditions that were false, sorted
}

// Approval is data.approval, the approval that a call claims to have.
type Approval struct {
	Prompt bool // the agent CLI's prompt let the call run
	Given  bool // the proof references a signed approval for Call
	Call   [32]byte
}

// Serial is data.serial, the number that the agent's machine gave to the call. Number is 0 if there is none.
type Serial struct {
	Machine string
	Series  string
	Number  int64
}

// ReadMemory reads payload.data of memory.store, which stores an agent's note, as a tool call, because the rules apply
// to it too. The call ID that an approver would sign is derived from the note.
func (c *Call) ReadMemory(data *pci.Object, stored *memory.Store) {
	c.Effects = memory.Effects(stored.Scope)
	c.Tool = effect.MemoryTool
	c.falseConditions = readCleared(data)
	c.Approval = readClaimedApproval(data)
	c.Request = new(ReadID(data, "text", stored.Call()))
}

// Read parses the fields of payload.data that describe the tool call of a session step. It reports errors through data.
func (c *Call) Read(data *pci.Object) {
	c.Tool = data.OptionalText("tool", toolBytesMax)

	// The input is inline, or the digest of an attachment, which is stored outside the ledger. It must not mix the two.
	input, _ := data.Any("input")
	c.hasInput = input.Kind() != pci.NullKind
	_, c.InputIsAttached = attachment.ParseDigest(input)
	if !c.InputIsAttached && len(attachment.DigestsIn(input)) > 0 {
		data.Failf("%s", attachment.InnerDigestMessage)
	}

	// Only the leader reads the call's working directories, to analyze its input. They are usually the digest of an
	// attachment.
	directories, hasDirectories := data.Any("directories")
	if hasDirectories && directories.Kind() != pci.ObjectKind {
		data.Failf("data.directories must be an object with dir, project and home, or the digest of one")
	}
	if meta, given := data.Any("meta"); given {
		c.readMeta(data, meta)
	}

	c.Effects = effect.ReadList(data)
	c.targets = effect.ReadTargets(data, c.Effects)
	c.falseConditions = readCleared(data)
	c.Amounts = readAmounts(data)
	c.Approval = readClaimedApproval(data)
	c.readRequest(data)
	c.Conversation = readConversation(data)

	// The observation is a score that the sender reports for the session's statistics (NTU).
	if data.Has("observation") {
		c.Observation = data.Float("observation")
		c.Observed = true
		if !(c.Observation >= 0 && c.Observation <= 1) {
			data.Failf("data.observation must be from 0 to 1")
		}
	}

	c.Spent = readSpent(data)
	c.Serial = readSerial(data)
	c.readResource(data)
}

// IsDescribed reports whether payload.data has any field that only a tool call has: a tool, effects, amounts, or a
// claim of or request for approval.
func (c *Call) IsDescribed() bool {
	involvesPerson := c.Approval.Given || c.Approval.Prompt || c.Request != nil
	return c.Tool != "" || len(c.Effects) > 0 || len(c.Amounts) > 0 || involvesPerson
}

// readMeta validates the description and rationale in data.meta, the sender's own account of the call, and reads
// its idempotency key and whether a rule on the agent's machine denied it. It ignores other fields.
func (c *Call) readMeta(data *pci.Object, meta pci.Value) {
	// List the fields once, because each lookup by name would scan the object again.
	fields := meta.AppendFields(make([]pci.Field, 0, metaFieldsMax))
	if meta.Kind() != pci.ObjectKind || len(fields) > metaFieldsMax {
		data.Failf("data.meta must be an object with at most %d fields", metaFieldsMax)
		return
	}

	for _, field := range fields {
		switch field.Name {
		case "description", "rationale":
			if !isStringOrDigest(field.Value, descriptionBytesMax) {
				data.Failf("data.meta.%s must be a string of at most %d bytes, or the digest of one",
					field.Name, descriptionBytesMax)
			}
		case "key":
			// Ignoring another form would turn off the check for repeats, without telling the sender.
			digest, isDigest := attachment.ParseDigest(field.Value)
			if !isDigest {
				data.Failf("data.meta.key must be the digest of an attachment")
			}
			c.Key = new(digest.SHA256)
		case "verdict":
			c.DeniedLocally = field.Value.String() == outcome.VerdictDenied
		}
	}
}

// isStringOrDigest reports whether v is a string of at most bytesMax bytes, or the digest of an attachment.
func isStringOrDigest(v pci.Value, bytesMax int) bool {
	if _, isDigest := attachment.ParseDigest(v); isDigest {
		return true
	}
	return v.Kind() == pci.StringKind && len(v.String()) <= bytesMax
}

// readClaimedApproval parses data.approval. It is "prompt" if the call was approved at the agent's own prompt, or
// else the ID of a call that an approver has signed.
func readClaimedApproval(data *pci.Object) (claimed Approval) {
	text := data.OptionalText("approval", 64)
	switch {
	case text == "" && !data.Has("approval"):
	case text == outcome.ApprovalPrompt:
		claimed.Prompt = true
	default:
		claimed.Given = true
		claimed.Call = ReadID(data, "approval", text)
	}
	return claimed
}

// ReadID parses text, the value of the field name, as a call ID. It reports errors through o.
func ReadID(o *pci.Object, name, text string) (call [32]byte) {
	if !pci.DecodeHex(call[:], text) {
		o.Failf("data.%s must be a call ID (64 lowercase hexadecimal digits)", name)
	}
	return call
}

// readConversation parses data.conversation, an opaque tag by which the sender groups the calls of one conversation. It
// returns "" if there is none.
func readConversation(data *pci.Object) string {
	if !data.Has("conversation") {
		return ""
	}

	value, _ := data.Any("conversation")
	var tag [tagBytes]byte
	if value.Kind() != pci.StringKind || !pci.DecodeHex(tag[:], value.String()) {
		data.Failf("data.conversation must be %d lowercase hexadecimal digits", 2*tagBytes)
		return ""
	}
	return value.String()
}

// readCleared parses data.cleared, the IDs of the rule conditions that the agent's machine found false, and sorts them.
// A rule does not apply if its condition is false.
func readCleared(data *pci.Object) []string {
	if !data.Has("cleared") {
		return nil
	}

	cleared := data.Texts("cleared", 2*constitution.RulesMax, constitution.ConditionIDBytesMax)
	slices.Sort(cleared)
	return cleared
}

// readRequest parses data.request, by which a step requests approval for its call. It is the digest of the off-ledger
// text that the approver reads, and serves as the call's ID. Such a step never runs, so any approval that it claims is
// dropped.
func (c *Call) readRequest(data *pci.Object) {
	if !data.Has("request") {
		return
	}

	value, _ := data.Any("request")
	digest, ok := attachment.ParseDigest(value)
	if !ok {
		data.Failf("data.request must be an attachment digest, with the fields sha256, length and entropy")
	}
	c.Request = new(digest.SHA256)
	c.Approval = Approval{}
}

// amountsMax allows a different argument for each limit in the federation's and the region's rules.
const amountsMax = 2 * constitution.LimitsMax

// readAmounts parses data.amounts, the call's numeric arguments by name, in millionths. Rules can limit their sum per
// period.
func readAmounts(data *pci.Object) (amounts []outcome.Amount) {
	if !data.Has("amounts") {
		return nil
	}

	value, _ := data.Any("amounts")
	fields := value.Fields()
	if value.Kind() != pci.ObjectKind || len(fields) > amountsMax {
		data.Failf("data.amounts must be an object with at most %d fields", amountsMax)
		return nil
	}

	for _, field := range fields {
		millionths, isWhole := field.Value.Int64()
		if !isWhole || len(field.Name) > effect.ArgumentBytesMax {
			data.Failf("data.amounts must map names of at most %d bytes to integer amounts in millionths",
				effect.ArgumentBytesMax)
		}
		amounts = append(amounts, outcome.Amount{Argument: field.Name, Millionths: millionths})
	}
	return amounts
}

// readSpent parses data.spent, the tokens and cost of a model call.
func readSpent(data *pci.Object) (amount budget.Amount) {
	if !data.Has("spent") {
		return amount
	}
	spent := data.Object("spent")
	amount = budget.Amount{Tokens: spent.OptionalInt("tokens", 0), Cost: spent.OptionalInt("cost", 0)}
	if min(amount.Tokens, amount.Cost) < 0 || max(amount.Tokens, amount.Cost) > budget.AmountMax {
		data.Failf("data.spent.tokens and data.spent.cost must be from 0 to %d", int64(budget.AmountMax))
	}
	_ = spent.Done() // any error is also recorded in data
	return amount
}

// readSerial parses data.serial, the call's sequence number on the agent's machine, which lets the region detect
// missing records. The series identifies one run of that machine's counter.
func readSerial(data *pci.Object) Serial {
	if !data.Has("serial") {
		return Serial{}
	}

	fields := data.Object("serial")
	s := Serial{
		Machine: fields.Text("machine", serialIDBytesMax),
		Series:  fields.Text("series", serialIDBytesMax),
		Number:  fields.Int("number"),
	}
	_ = fields.Done() // any error is also recorded in data

	if !entry.IsSessionID(s.Machine) || !entry.IsSessionID(s.Series) {
		data.Failf("data.serial.machine and .series must have 1 to %d letters, digits, '.', '_' and '-'",
			serialIDBytesMax)
	}
	if s.Number < 1 || s.Number > serialNumberMax {
		data.Failf("data.serial.number must be from 1 to %d", int64(serialNumberMax))
	}
	return s
}

// readResource parses data.resource, the compute resource that a call uses, into c.Needs.
func (c *Call) readResource(data *pci.Object) {
	if !data.Has("resource") {
		return
	}

	r := data.Object("resource")
	c.Needs.Quantity = r.Int("quantity")
	kind, ok := market.ParseResource(r.Text("type", 16))
	if !ok {
		data.Failf("data.resource.type must be cpu, gpu, memory, storage, bandwidth, inference or consensus")
	}

	c.Needs.Kind = kind
	if c.Needs.Quantity < 1 {
		data.Failf("data.resource.quantity must be at least 1")
	}
	_ = r.Done() // any error is also recorded in data
}
