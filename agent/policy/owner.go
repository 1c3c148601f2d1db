package policy

import (
	"cmp"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/pci"
)

// Owner says whose call a call is. Everything that links one call to another reads it, and not the call's own names.
type Owner struct {
	// Name is the conversation, or else the session. The earlier calls and the origins of targets are kept under it.
	Name string
	// IsNamed says that the application chose Name, so that it can be resumed. Only then are equal payments one
	// payment, with one idempotency key.
	IsNamed bool
	// User is the end user for whom the application makes the call, as JSON, or "".
	User string
	// Approvals is who may use the call's approval or read its rejection. With "", that is any call of the agent that
	// has the same context and user, and no such name either.
	Approvals string
	// Budget is the name under which the machine counts the call toward budget.tier_max, or "" if it does not.
	Budget string
}

// unnamedPrefix begins a value of [Owner.Approvals] that is not the name of a conversation.
const unnamedPrefix = "\x00"

// NamesConversation reports whether a value of [Owner.Approvals] is the name of a conversation.
func NamesConversation(approvals string) bool {
	return approvals != "" && !strings.HasPrefix(approvals, unnamedPrefix)
}

// Owner returns whose call this is. An approval belongs to the first of these that the call has: its conversation, its
// user, or its scope. A call with none is the agent's own, as that of a script or an agent CLI is.
func (c *Call) Owner() Owner {
	owner := Owner{
		Name:    cmp.Or(c.Conversation, c.Session),
		IsNamed: c.Conversation != "",
		Budget:  cmp.Or(c.Budget, c.Conversation),
	}
	if c.PerTurn {
		owner.Budget = c.Session
	}

	inContext := c.Context.At("user")
	if inContext.Kind() != pci.NullKind && inContext.Canonical() != `""` {
		owner.User = inContext.Canonical()
	} else if c.User != "" {
		owner.User = string(pci.AppendString(nil, c.User))
	}

	switch {
	case owner.IsNamed:
		owner.Approvals = c.Conversation
	case owner.User != "": // every approval covers the context and [Call.User]
	case c.Scope != "":
		owner.Approvals = unnamedPrefix + "scope " + homefile.KeyOf(c.Scope)
	}
	return owner
}

// IsScoped reports whether only a scope tells the owner's approvals from those of others.
func (o Owner) IsScoped() bool { return !o.IsNamed && o.Approvals != "" }
