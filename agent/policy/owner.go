package policy

import (
	"cmp"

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
	// User is the member "user" of the application's context, as JSON, or "".
	User string
	// Approvals is who may use the call's approval or read its rejection. With "", that is any call of the agent that
	// has the same context and no such name either.
	Approvals string
	// Budget is the name under which the machine counts the call toward budget.tier_max, or "" if it does not.
	Budget string
}

// Owner returns whose call this is. An approval belongs to the first of these that the call has: its conversation, the
// user in its context, or its scope. A call with none is the agent's own, as that of a script or an agent CLI is.
func (c *Call) Owner() Owner {
	owner := Owner{Name: cmp.Or(c.Conversation, c.Session), Budget: cmp.Or(c.Budget, c.Conversation)}
	if user := c.Context.At("user"); user.Kind() != pci.NullKind && user.Canonical() != `""` {
		owner.User = user.Canonical()
	}
	if c.PerTurn {
		owner.Budget = c.Session
	}

	switch {
	case c.Conversation != "":
		owner.IsNamed, owner.Approvals = true, c.Conversation
	case owner.User != "": // every approval covers the context
	case c.Scope != "":
		owner.Approvals = "\x00scope " + homefile.KeyOf(c.Scope) // no conversation has such a name
	}
	return owner
}
