package ui

import (
	"errors"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// listFindings lists what needs attention, the most severe first. The node finds it, unless it does not respond.
func (h *Handler) listFindings(q *request) []wire.Finding {
	if q.state.err == nil {
		return q.state.Findings
	}

	return []wire.Finding{{
		Code:     "node-unreachable",
		Severity: wire.SeverityFault,
		Subject:  "region",
		Text:     "The node is not responding",
		Detail: "The region's status is unknown. Agents are still guarded locally. " +
			format.Capitalize(reasonOf(q.state.err)),
		Advice: h.cfg.Unreachable,
	}}
}

// hasFault reports whether the first of a list of findings is a fault.
func hasFault(findings []wire.Finding) bool {
	return len(findings) > 0 && findings[0].Severity == wire.SeverityFault
}

// severityClass returns the CSS class of a severity.
func severityClass(severity wire.Severity) string {
	switch severity {
	case wire.SeverityFault:
		return "stop"
	case wire.SeverityWarning, wire.SeverityUnknown:
		return "wait"
	default:
		return ""
	}
}

func reasonOf(err error) string {
	text := err.Error()
	if p, ok := errors.AsType[*wire.Problem](err); ok && p.Detail != "" {
		text = p.Detail
	}
	return strings.TrimSuffix(text, ".") + "."
}
