package constitution

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
)

// readTools reads the optional "tools" section, which maps tool names and patterns to declarations of what those tools
// do.
func (r *reader) readTools(n *node) effect.Declarations {
	m := r.asMapping(n, "tools")
	if m == nil || len(n.keys) == 0 {
		return nil
	}
	if len(n.keys) > ToolsMax {
		r.addProblem(n.keys[ToolsMax], "tools", "has %d fields, but the limit is %d; "+
			"use a pattern such as mcp__shop__get_*",
			len(n.keys), ToolsMax)
		return nil
	}

	tools := make(effect.Declarations, len(n.keys))
	for i, name := range n.keys {
		path := m.fieldPath(truncate(name.text))
		r.checkFieldName(name, path, PatternBytesMax)
		if err := (&effect.Match{Tool: []string{name.text}}).Validate(); err != nil {
			r.addProblem(name, path, "%v", err)
		}
		tools[name.text] = r.readTool(n.values[i], path)
		if tools[name.text].IdempotentMillis > 0 && strings.HasSuffix(name.text, "*") {
			r.addProblem(name, path, "idempotent requires the exact name of a tool whose server stores keys")
		}
	}
	return tools
}

// readTool reads and validates the declaration of one tool: what it does, the kinds of its arguments, how long its
// server stores idempotency keys, the arguments that rules can read in later calls ("keep"), and the compute resource
// that it uses.
func (r *reader) readTool(declaration *node, path string) (tool effect.Declaration) {
	m := r.asMapping(declaration, path, "does", "arguments", "idempotent", "keep", "repeatable", "resource")
	if m == nil {
		return tool
	}

	m.readString("does", &tool.Does, NameBytesMax)
	if at := m.get("idempotent"); at != nil {
		tool.IdempotentMillis = parseWithin(at.text)
		if tool.IdempotentMillis == 0 || tool.Does == "" {
			r.addProblem(at, m.fieldPath("idempotent"), "must be a duration of at most 30d, and requires does, "+
				"as in {does: pays, idempotent: 12h}")
		}
	}
	tool.Keep = m.readStringSet("keep", effect.DeclaredMax, effect.ArgumentBytesMax)
	if i := slices.Index(tool.Keep, repeatableMark); i >= 0 && tool.Does == "pays" {
		tool.Keep = slices.Delete(tool.Keep, i, i+1)
		tool.Repeatable = true
	}
	m.readBool("repeatable", &tool.Repeatable)
	if len(keepWithMark(tool)) > effect.DeclaredMax {
		r.addProblem(declaration, path, "a repeatable tool can keep at most %d arguments", effect.DeclaredMax-1)
	}
	tool.Resource = r.readResource(m.get("resource"), m.fieldPath("resource"))

	arguments := r.asMapping(m.get("arguments"), m.fieldPath("arguments"))
	if arguments != nil && len(arguments.n.keys) > 0 {
		tool.Arguments = map[string]string{}
		for i, name := range arguments.n.keys {
			r.checkFieldName(name, arguments.path, effect.ArgumentBytesMax)
			tool.Arguments[name.text] = arguments.n.values[i].text
		}
	}

	if err := tool.Validate(); err != nil {
		r.addProblem(declaration, path, "%v", err)
	}
	return tool
}

// repeatableMark stands for "repeatable: true" in the canonical form. Only guards read that setting, and a new field
// would make the document invalid for the voters of earlier releases. To those, the mark is a kept argument.
const repeatableMark = "(repeatable)"

func keepWithMark(tool effect.Declaration) []string {
	if !tool.Repeatable {
		return tool.Keep
	}

	marked := append(slices.Clone(tool.Keep), repeatableMark)
	slices.Sort(marked)
	return marked
}

// readResource reads the type and quantity of a compute resource, such as GPUs, for which a tool's caller must hold a
// license in the region's market. It has the form of data.resource in a proof.
func (r *reader) readResource(n *node, path string) (resource effect.Resource) {
	m := r.asMapping(n, path, "type", "quantity")
	if m == nil {
		return resource
	}

	m.requireFields("type", "quantity")
	m.readInt("quantity", &resource.Quantity, 1, market.CapacityMax)

	var name string
	m.readString("type", &name, NameBytesMax)
	kind, known := market.ParseResource(name)
	if name != "" && !known {
		r.addProblem(m.get("type"), m.fieldPath("type"),
			"is %q, but must be cpu, gpu, memory, storage, bandwidth, inference or consensus", name)
	}
	resource.Kind = kind
	return resource
}

// checkFieldName records a problem unless a tool or argument name is printable ASCII that needs no escaping in JSON.
// These names become field names in the canonical form, and [pci.Fields] writes those unescaped.
func (r *reader) checkFieldName(name *node, path string, bytesMax int) {
	isSpecial := func(c rune) bool { return c < ' ' || c > '~' || c == '"' || c == '\\' }
	if name.text == "" || len(name.text) > bytesMax || strings.ContainsFunc(name.text, isSpecial) {
		r.addProblem(name, path, "name must be 1 to %d ASCII characters, without quotes or backslashes", bytesMax)
	}
}

// writeTools writes the "tools" object in canonical form, unless it is empty.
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

// writeTool writes the fields of a tool's declaration that are set, in canonical form.
func writeTool(m *pci.Fields, tool effect.Declaration) {
	if len(tool.Arguments) > 0 {
		m.Object("arguments", func(m *pci.Fields) {
			for _, name := range slices.Sorted(maps.Keys(tool.Arguments)) {
				writeOptionalString(m, name, tool.Arguments[name])
			}
		})
	}
	writeOptionalString(m, "does", tool.Does)
	writeOptionalString(m, "idempotent", FormatWithin(tool.IdempotentMillis))
	writeOptionalStrings(m, "keep", keepWithMark(tool))
	if tool.Resource.Quantity > 0 {
		m.Object("resource", func(m *pci.Fields) {
			m.Int("quantity", &tool.Resource.Quantity)
			writeOptionalString(m, "type", tool.Resource.Kind.String())
		})
	}
}
