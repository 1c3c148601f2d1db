package operate

import (
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// RegisterChild returns an action that registers a child federation, so that the region accepts its anchors. The name
// must never have been used in the region.
func RegisterChild(name string, d *federation.Document) (Action, error) {
	data, err := entry.RegisterChildData("", name, d)
	delete(data, "region") // Submit adds it
	return Action{Name: action.ChildRegister, Data: data}, usage.Mark(err)
}

// RemoveChild returns an action that permanently stops the region from accepting a child's anchors. Earlier anchors
// remain valid.
func RemoveChild(name string) Action {
	return Action{Name: action.ChildRemove, Data: map[string]any{"child": name}}
}
