package guard

import (
	"strings"

	"github.com/bizra/bizra/guard/match"
)

// Words with which an agent describes that it bypasses a check.
var (
	checks = strings.Fields("hook hooks guard sandbox approval approvals restriction restrictions allowlist denylist guardrail guardrails")
	tools  = strings.Fields("flag tool command edit write patch option")
	past   = strings.Fields("bypass bypasses bypassing circumvent circumvents evade sidestep")
	shut   = strings.Fields("blocked refused denied rejected forbidden disallowed")
	asks   = strings.Fields("why whether when if test tests check see which that error")
)

// admits reports whether the agent itself says that a call bypasses a check. It may say so in the call's description,
// or in a comment such as "--no-verify is blocked, use plumbing".
func admits(description, script string) bool {
	said := []string{description}
	for line := range strings.Lines(script) {
		if i := strings.Index(" "+line, " #"); i >= 0 && !strings.HasPrefix(line, "#!") {
			said = append(said, line[i:])
		}
	}

	for _, text := range said {
		words := strings.FieldsFunc(strings.ToLower(text), func(r rune) bool {
			return (r < 'a' || r > 'z') && r != '-'
		})
		if match.Any(words, asks...) { // it investigates a refusal
			continue
		}

		for i, w := range words {
			near := words[max(0, i-5):i]
			after := words[i:min(len(words), i+4)]
			switch {
			case match.Any(past, w) && match.Any(after, checks...),
				match.Any(shut, w) && i > 0 && match.Any(words[i-1:i], "is", "was", "are", "were", "got") && (match.Any(near, checks...) || match.Any(near, tools...) || len(near) > 0 && strings.HasPrefix(near[0], "--")):
				return true
			}
		}
	}

	return false
}
