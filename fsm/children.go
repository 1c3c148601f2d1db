package fsm

import (
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// This file connects the child.* actions in [handlerOf] to package children.

func (a *parsedAction) readChild(data *pci.Object) { a.child = entry.ReadChildAction(a.name, data) }

func (m *Machine) registerChild(eval *evaluation) error {
	return children.Register(m.exec(), m.registry, &eval.act.child)
}

func (m *Machine) removeChild(eval *evaluation) error {
	return children.Remove(m.exec(), m.registry, &eval.act.child)
}

// adoptChildDocument is the handler of child.adopt, which updates this region's copy of a child federation's federation
// document.
func (m *Machine) adoptChildDocument(eval *evaluation) error {
	return children.Adopt(m.exec(), m.registry, eval.sender.child, &eval.act.child)
}

// anchorChild is the handler of child.anchor, which records a certified checkpoint of a child federation's ledger in
// this one.
func (m *Machine) anchorChild(eval *evaluation) error {
	return children.ApplyAnchor(m.exec(), eval.sender.child, &eval.act.child)
}

// Children returns the view of the region's child federations.
func (v *View) Children() children.View { return children.NewView(v.snap) }
