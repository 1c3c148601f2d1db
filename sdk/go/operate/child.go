package operate

import (
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// RegisterChild makes the region accept the anchors of another federation, under a name that the region has never used.
func RegisterChild(name string, d *federation.Document) (Action, error) {
	data, err := entry.RegisterChildData("", name, d)
	delete(data, "region") // Submit adds it
	return Action{Name: action.ChildRegister, Data: data}, usage.Mark(err)
}

// RemoveChild makes the region refuse a child's anchors permanently. Its earlier anchors stay valid.
func RemoveChild(name string) Action {
	return Action{Name: action.ChildRemove, Data: map[string]any{"child": name}}
}
