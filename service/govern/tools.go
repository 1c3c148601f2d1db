package govern

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/internal/strictyaml"
)

// Limits of [FileTools].
const (
	toolsMax      = 1000
	toolsBytesMax = 256 << 10 // of the file, and of its declarations as JSON
)

// declarations has the content of [FileTools]: a declaration for each name of a tool, or pattern with *.
type declarations map[string]guard.Declaration

func parseDeclarations(text []byte) (all declarations, err error) {
	tooLong := fmt.Errorf("at most %d tools and %d bytes are allowed: use patterns such as mcp__shop__get_*",
		toolsMax, toolsBytesMax)
	if len(text) > toolsBytesMax {
		return nil, tooLong
	}
	if err := strictyaml.Decode(text, &all, "docs/reference/declarations.md"); err != nil {
		return nil, err
	}

	for _, name := range slices.Sorted(maps.Keys(all)) {
		d := all[name]
		if err := d.Validate(); err != nil {
			return nil, fmt.Errorf("%.80q: %w", name, err)
		}
	}

	if len(all) > toolsMax || len(marshal(all)) > toolsBytesMax {
		return nil, tooLong
	}
	return all, nil
}

// apply returns a call with the declaration for its tool's name, or else for the longest pattern that matches.
func (all declarations) apply(c *Call) *Call {
	best := c.Tool
	if _, exact := all[best]; !exact {
		best = ""
		for p := range all {
			if (len(p) > len(best) || len(p) == len(best) && p < best) && strings.Contains(p, "*") && place.Glob(p, c.Tool) {
				best = p
			}
		}
	}

	if best == "" {
		return c
	}

	declared := *c
	declared.Declared = new(all[best])
	return &declared
}

// toolVersion identifies a tool with its declaration and its definition, or is "" if it has neither. Approvals are
// bound to it.
func (c *Call) toolVersion() string {
	if c.Declared == nil && c.Definition == "" {
		return ""
	}
	return shortDigest(marshal([]any{c.Tool, c.Declared, c.Definition}))
}

// describeTool adds the declaration and the definition of a call's tool to the meta of a proof. The log has the whole
// declaration.
func (c *Call) describeTool(meta map[string]any) {
	if c.Declared != nil {
		meta["declared"] = map[string]string{"does": c.Declared.Does, "digest": shortDigest(marshal(c.Declared))}
	}
	if c.Definition != "" {
		meta["definition"] = c.Definition
	}
}
