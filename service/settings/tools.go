package settings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/internal/strictyaml"
	"github.com/bizra/bizra/service/homefile"
)

// Limits of [FileTools].
const (
	ToolsMax      = 1000
	ToolsBytesMax = 256 << 10 // of the file, and of its declarations as JSON
)

// Declarations has the content of [FileTools]: a declaration for each name of a tool, or pattern with *.
type Declarations map[string]guard.Declaration

// ParseDeclarations reads the content of [FileTools].
func ParseDeclarations(data []byte) (all Declarations, err error) {
	tooLong := fmt.Errorf("at most %d tools and %d bytes are allowed: use patterns such as mcp__shop__get_*",
		ToolsMax, ToolsBytesMax)
	if len(data) > ToolsBytesMax {
		return nil, tooLong
	}
	if err := strictyaml.Decode(data, &all, "docs/reference/declarations.md"); err != nil {
		return nil, err
	}

	for _, name := range slices.Sorted(maps.Keys(all)) {
		d := all[name]
		if err := d.Validate(); err != nil {
			return nil, fmt.Errorf("%.80q: %w", name, err)
		}
	}

	if len(all) > ToolsMax || len(homefile.Marshal(all)) > ToolsBytesMax {
		return nil, tooLong
	}
	return all, nil
}

// Find returns the declaration for a tool's name, or else that of the longest pattern that matches, or nil.
func (all Declarations) Find(tool string) *guard.Declaration {
	if exact, ok := all[tool]; ok {
		return &exact
	}

	best := ""
	for pattern := range all {
		// Among patterns of one length the alphabet decides, because a map has no order.
		isBetter := len(pattern) > len(best) || (len(pattern) == len(best) && pattern < best)
		if isBetter && strings.Contains(pattern, "*") && place.Glob(pattern, tool) {
			best = pattern
		}
	}

	if best == "" {
		return nil
	}
	return new(all[best])
}
