package constitution

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
)

// readTools reads the declarations of tools.
func (r *reader) readTools(n *node) effect.Declarations {
	m := r.mapping(n, "tools")
	if m == nil || len(n.names) == 0 {
		return nil
	}
	if len(n.names) > ToolsMax {
		r.fault(n.names[ToolsMax], "tools", "has %d fields, but the limit is %d; "+
			"use a pattern such as mcp__shop__get_*",
			len(n.names), ToolsMax)
		return nil
	}

	tools := make(effect.Declarations, len(n.names))
	for i, name := range n.names {
		path := m.field(shortened(name.text))
		r.checkFieldName(name, path, PatternBytesMax)
		if err := (&effect.Match{Tool: []string{name.text}}).Validate(); err != nil {
			r.fault(name, path, "%v", err)
		}
		tools[name.text] = r.readTool(n.values[i], path)
	}
	return tools
}

func (r *reader) readTool(n *node, path string) (tool effect.Declaration) {
	m := r.mapping(n, path, "does", "arguments", "keep", "resource")
	if m == nil {
		return tool
	}

	m.text("does", &tool.Does, NameBytesMax)
	tool.Keep = m.texts("keep", effect.DeclaredMax, effect.ArgumentBytesMax)
	tool.Resource = r.readResource(m.get("resource"), m.field("resource"))

	arguments := r.mapping(m.get("arguments"), m.field("arguments"))
	if arguments != nil && len(arguments.n.names) > 0 {
		tool.Arguments = map[string]string{}
		for i, name := range arguments.n.names {
			r.checkFieldName(name, arguments.path, effect.ArgumentBytesMax)
			tool.Arguments[name.text] = arguments.n.values[i].text
		}
	}

	if err := tool.Validate(); err != nil {
		r.fault(n, path, "%v", err)
	}
	return tool
}

// readResource reads what a tool needs a license for. It has the form of data.resource in a proof.
func (r *reader) readResource(n *node, path string) (resource effect.Resource) {
	m := r.mapping(n, path, "type", "quantity")
	if m == nil {
		return resource
	}

	m.required("type", "quantity")
	m.int("quantity", &resource.Quantity, 1, market.CapacityMax)

	var name string
	m.text("type", &name, NameBytesMax)
	kind, known := market.ParseResource(name)
	if name != "" && !known {
		r.fault(m.get("type"), m.field("type"),
			"is %q, but must be cpu, gpu, memory, storage, bandwidth, inference or consensus", name)
	}
	resource.Kind = kind
	return resource
}

// checkFieldName allows only names that the canonical form writes and sorts as they are.
func (r *reader) checkFieldName(name *node, path string, bytesMax int) {
	isSpecial := func(c rune) bool { return c < ' ' || c > '~' || c == '"' || c == '\\' }
	if name.text == "" || len(name.text) > bytesMax || strings.ContainsFunc(name.text, isSpecial) {
		r.fault(name, path, "name must be 1 to %d ASCII characters, without quotes or backslashes", bytesMax)
	}
}

func writeTools(m *pci.Fields, tools effect.Declarations) {
	if len(tools) == 0 {
		return
	}

	m.Object("tools", func(m *pci.Fields) {
		for _, name := range slices.Sorted(maps.Keys(tools)) {
			m.Object(name, func(m *pci.Fields) { writeTool(m, tools[name]) })
		}
	})
}

func writeTool(m *pci.Fields, tool effect.Declaration) {
	if len(tool.Arguments) > 0 {
		m.Object("arguments", func(m *pci.Fields) {
			for _, name := range slices.Sorted(maps.Keys(tool.Arguments)) {
				writeText(m, name, tool.Arguments[name])
			}
		})
	}
	writeText(m, "does", tool.Does)
	writeValues(m, "keep", tool.Keep)
	if tool.Resource.Quantity > 0 {
		m.Object("resource", func(m *pci.Fields) {
			m.Int("quantity", &tool.Resource.Quantity)
			writeText(m, "type", tool.Resource.Kind.String())
		})
	}
}
