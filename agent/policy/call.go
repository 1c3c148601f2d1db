package policy

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// EventMCP is [Call.Event] for a proxy in front of an MCP server.
const EventMCP = "tools/call"

// EventGateway is [Call.Event] for the gateway, which finds the call in a model's response.
const EventGateway = "model response"

// ContextBytesMax limits [Call.Context], as JSON.
const ContextBytesMax = 4 << 10

// Call is a tool call of any kind of agent.
//
// A call that an agent CLI's hook and another integration both allow is recorded once, and needs one signed approval.
// For that, the other integration sets ID to the CLI's ID of the call, Input to the same arguments, and an Event that
// is not the hook's. An adapter also sets the CLI's Session, Tool and Dir; its Agent may differ. A proxy knows none
// of these, so it sets [EventMCP], and names the tool mcp__SERVER__TOOL with any SERVER. If the CLI passes no ID, a
// proxy's ID must be random. The gateway sees a call before any other integration, and sets [EventGateway] and the
// CLI's Session. An SDK sets no Event, and finds the gateway's call by its tool and its arguments.
type Call struct {
	Agent   string    // kind of agent, such as "claude-code"; each kind has its own key
	Session string    // the agent's ID of its conversation or run
	ID      string    // the agent's ID of the call; "" if it has none
	Tool    string    // name of the tool; the guard knows common ones, such as "Bash"
	Input   pci.Value // arguments of the tool; see [ParseInput]
	Dir     string    // working directory; "" is the user's home directory
	Bases   []string  // other directories from which the tool may resolve a relative path
	Granted []string  // directories that the user gave to the tool; a write there counts as one in the project
	CanAsk  bool      // the integration can ask a person now, and runs the call only if they agree
	PerTurn bool      // the integration reports the turns of a person, each of which has one budget

	// MCP is set if an agent CLI has its own spelling of the tool; see [Evaluator.Declare].
	MCP mcpname.Name

	// Conversation is the name under which the application can resume the conversation. An approval or a rejection is
	// only for calls with the same name. It is "" for an agent CLI, and if the integration has made up Session.
	Conversation string
	// IsGenerated says that a framework has made up Conversation, so it changes if the run is repeated. The
	// application's own name for the conversation, if it has one, is then in Budget.
	IsGenerated bool

	// User is the end user that a model request names. The member "user" of Context replaces it; see [Call.Owner].
	User string

	// FrameworkUser is the end user that an agent framework names. It only tells equal payments apart. Approvals do not
	// cover it, because the framework forgets it when a run is resumed.
	FrameworkUser string

	// Scope keeps the approvals of a call without a conversation or a user to one block or run.
	Scope string

	// Budget replaces Conversation as the name of the call's budget, without binding approvals; see [Owner.Budget].
	Budget string

	// HasErasableSession says that Session is the name of a conversation, although Conversation is "".
	HasErasableSession bool

	// Step is the application's name for a part of its conversation, or "". It tells equal calls apart. It is never a
	// framework's call ID, which changes when a model retries.
	Step string
	// Key is the result of [Call.KeyFor]. The governor drops it unless the call pays, has a step or is idempotent.
	Key string

	// Context has facts of the application for conditions, such as the customer who is signed in. It is an object of
	// at most [ContextBytesMax], or null. It must never come from the model.
	Context pci.Value

	// Declared is what the developer says about the tool, or nil. A declaration in the constitution replaces it.
	Declared *effect.Declaration

	// Definition is a digest of the tool's definition, or "". It is in the proof, and an approval ends if it changes.
	Definition string
	Writes     bool // an annotation says that the tool writes; that can only add an effect
	Destroys   bool // likewise, that it may destroy something
	Reads      bool // likewise, that it only reads; that only spares it the label [effect.Undeclared]

	// These let the gateway's call be found after a framework has completed or converted its arguments.
	Defaults []string  // names of the arguments that have their default value, so that a model may have left them out
	Written  pci.Value // the arguments as the model wrote them, or null

	// These are optional, and no rule reads them. But Event tells the integrations apart; see [Call.FromSDK].
	AgentVersion string
	Event        string // the protocol's name of the message, such as "PreToolUse"
	Subagent     string
	SubagentType string
	Permissions  string // the agent's own permission mode
	Transcript   string // in which a refusal can be looked up

	// OfClaudeCode says that an adapter for the Claude Agent SDK sent the call, whichever agent signs it.
	OfClaudeCode bool

	Rejected bool // the application said no to this waiting call: the governor denies it, and ends its approval

	// CheckOnly asks only whether the call requires approval, and files its request if so. Otherwise nothing is
	// recorded or used, and the call must be asked about again before it runs. Deny then means only "not known to run".
	CheckOnly bool
}

// ParseInput reads the arguments of a tool from JSON. It refuses what two parsers could read differently, such as a
// repeated name.
func ParseInput(data []byte) (pci.Value, error) {
	return pci.Parse(data, pci.Limits{BytesMax: redact.InputBytesMax, DepthMax: redact.InputDepthMax})
}

// Validate returns an error if a call lacks a name, or if a name is too long for a proof.
func (c *Call) Validate() error {
	if c.Session == "" || c.Tool == "" {
		return errors.New("a call requires a session and a tool")
	}

	for _, name := range []string{
		c.Session, c.ID, c.Tool, c.Definition, c.AgentVersion, c.Event, c.Subagent, c.SubagentType, c.Permissions,
	} {
		if len(name) > redact.IDBytesMax {
			return fmt.Errorf("the name %.40q is %d bytes, which exceeds the limit of %d",
				name, len(name), redact.IDBytesMax)
		}
	}

	hasContext := c.Context.Kind() != pci.NullKind
	if hasContext && (c.Context.Kind() != pci.ObjectKind || len(c.Context.Canonical()) > ContextBytesMax) {
		return fmt.Errorf("context must be an object of at most %d bytes", ContextBytesMax)
	}

	if err := c.Declared.Validate(); err != nil {
		return fmt.Errorf("invalid declaration for %s: %w", c.Tool, err)
	}
	if c.Declared != nil && c.Declared.Resource != (effect.Resource{}) {
		return fmt.Errorf("invalid declaration for %s: only the constitution can declare a resource", c.Tool)
	}
	return nil
}

// KeyFor returns the call's idempotency key as 64 hexadecimal digits, or "" if it has neither a step nor a
// conversation. agent is the name that all instances of the agent share. No secret goes into the key, so it outlasts
// every rotation.
//
// The bytes are frozen ("The idempotency key" in docs/spec/governance.md). If two releases derive different keys, a
// payment that is retried during a rollout is paid twice.
func (c *Call) KeyFor(agent string) string {
	owner := c.Owner()
	if c.Step == "" && !owner.IsNamed {
		return ""
	}

	names := []byte("bizra-idempotency-key-v1:")
	for _, name := range []string{agent, owner.Name, c.Step, c.Tool} {
		names = pci.AppendString(names, name)
	}
	sum := sha256.Sum256(appendWithoutNulls(names, c.KeyedInput()))
	return hex.EncodeToString(sum[:])
}

// IsRepeatable reports whether the call's tool is declared to make equal payments on purpose.
func (c *Call) IsRepeatable() bool { return c.Declared != nil && c.Declared.Repeatable }

// IsIdempotent reports whether the constitution declares that the call's tool acts only once for each key.
func (c *Call) IsIdempotent() bool { return c.Declared != nil && c.Declared.IdempotentMillis > 0 }

// ContentDigest returns a digest of the agent, the tool and the arguments, as [Call.KeyFor] compares them.
func (c *Call) ContentDigest(agent string) string {
	return (&Call{Conversation: "any", Tool: c.Tool, Input: c.Input}).KeyFor(agent)
}

// appendWithoutNulls appends an input in canonical form, without the arguments that are null. A nested null stays,
// because its name may be data, such as an item or a payee.
func appendWithoutNulls(text []byte, input pci.Value) []byte {
	if input.Kind() != pci.ObjectKind {
		return input.AppendCanonical(text)
	}

	var arguments [][]byte
	for _, field := range input.Fields() {
		if field.Value.Kind() != pci.NullKind {
			arguments = append(arguments, field.Value.AppendCanonical(append(pci.AppendString(nil, field.Name), ':')))
		}
	}
	return fmt.Appendf(text, "{%s}", bytes.Join(arguments, []byte(",")))
}

// KeyedInput returns the input as the idempotency key covers it, with trailing zeros removed from its numbers.
func (c *Call) KeyedInput() pci.Value {
	input, _ := ParseInput([]byte(withoutTrailingZeros(c.Input.Canonical()))) // it was valid before
	return input
}

// stringOrFraction matches the fraction of a JSON number. It also matches strings, so that digits in them are left
// alone: a match that ends with a quote or an exponent has nothing to trim.
var stringOrFraction = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\.[0-9]+[eE]?`)

// withoutTrailingZeros shortens the numbers in JSON, because a model that retries may write 90 as 90.0.
func withoutTrailingZeros(text string) string {
	return stringOrFraction.ReplaceAllStringFunc(text, func(token string) string {
		return strings.TrimSuffix(strings.TrimRight(token, "0"), ".")
	})
}

// MayRepeat reports whether the integration may send one call twice. The gateway and a proxy never do, so there an
// equal ID is a new call.
func (c *Call) MayRepeat() bool { return c.Event != EventGateway && c.Event != EventMCP }

// namesServers reports whether the call's agent is a CLI that puts the server into the name of every MCP tool.
func (c *Call) namesServers() bool {
	// An SDK's agent may have any name, such as that of its model.
	if c.FromSDK() && c.Session != "" {
		return c.OfClaudeCode
	}
	return slices.Contains([]string{"claude-code", "codex", "gemini", "qwen"}, c.Agent)
}

// FromSDK reports whether the call comes from an SDK.
func (c *Call) FromSDK() bool { return c.Event == "" }

// HasTool reports whether other is the call's tool as another integration names it. Agent CLIs replace punctuation in
// mcp__SERVER__TOOL, so it ignores that. For a proxy's call, it also ignores the server, which a CLI may rename.
func (c *Call) HasTool(other string) bool {
	if other == c.Tool || (other != "" && other == c.MCP.Spelling) {
		return true
	}
	if !strings.HasPrefix(other, "mcp__") {
		return false
	}

	other, tool := mcpname.Fold(other), mcpname.Fold(c.Tool)
	_, name, _ := strings.Cut(strings.TrimPrefix(c.Tool, "mcp__"), "__")
	return other == tool || (c.Event == EventMCP && strings.HasSuffix(other, "__"+mcpname.Fold(name)))
}

// ToolVersion identifies a tool with its declaration and its definition, or is "" if it has neither. Approvals are
// bound to it.
func (c *Call) ToolVersion() string {
	if c.Declared == nil && c.Definition == "" {
		return ""
	}
	return homefile.ShortDigest(homefile.Marshal([]any{c.Tool, c.Declared, c.Definition}))
}

// IgnoresDir reports whether a call means the same in every directory, by the declaration of its tool.
func (c *Call) IgnoresDir() bool {
	if c.Declared == nil {
		return false
	}
	for _, kind := range c.Declared.Arguments {
		if kind == "path" || kind == "command" || kind == "code" {
			return false
		}
	}
	return slices.Contains([]string{"pays", "messages", "grants"}, c.Declared.Does)
}
