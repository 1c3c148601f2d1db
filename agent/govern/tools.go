package govern

import (
	"slices"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
)

// withDeclaration returns a call with the constitution's declaration of its tool, if there is one.
func withDeclaration(tools effect.Declarations, call *Call) *Call {
	declaration := tools.Find(call.Tool)
	if declaration == nil {
		return call
	}

	declared := *call
	declared.Declared = declaration.Override(call.Declared)
	return &declared
}

// toolVersion identifies a tool with its declaration and its definition, or is "" if it has neither. Approvals are
// bound to it.
func (c *Call) toolVersion() string {
	if c.Declared == nil && c.Definition == "" {
		return ""
	}
	return homefile.ShortDigest(homefile.Marshal([]any{c.Tool, c.Declared, c.Definition}))
}

// describeTool adds the declaration and the definition of a call's tool to the meta of a proof. The log has the whole
// declaration.
func (c *Call) describeTool(meta *wire.CallMeta) {
	if c.Declared != nil {
		digest := homefile.ShortDigest(homefile.Marshal(c.Declared))
		meta.Declared = &wire.DeclaredTool{Does: c.Declared.Does, Digest: digest}
	}
	if c.Definition != "" {
		meta.Definition = c.Definition
	}
}

// Tools returns the declarations of tools in the constitution. The caller must not change them.
func (g *Governor) Tools() effect.Declarations {
	judge, _ := g.liveJudge() // judging a call reports the error
	return judge.tools
}

// ignoresFolder reports whether a call means the same in every folder, by the declaration of its tool.
func (c *Call) ignoresFolder() bool {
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
