package hook

import (
	"regexp"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

// plainToolName matches the names that a constitution can declare exactly. A model chose the names in a transcript, and
// one that ends with * would declare other tools too.
var plainToolName = regexp.MustCompile(`^[\w.:/@-]+$`)

// noteUndeclared counts an interrupted call if its tool is undeclared, and proposes a declaration for the tool.
func (h *History) noteUndeclared(tool string, ruling *policy.Ruling) {
	if !effect.LabelsOf(ruling.Effects).Has(string(effect.Undeclared)) {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	h.report.Undeclared[tool]++
	if plainToolName.MatchString(tool) && len(tool) <= constitution.PatternBytesMax {
		h.report.Declarations[tool] = effect.Declaration{Does: "changes"}
	}
}
