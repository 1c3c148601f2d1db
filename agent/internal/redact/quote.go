package redact

import (
	"strconv"
	"strings"

	"github.com/bizra/bizra/internal/format"
)

// QuoteBytesMax limits a text of somebody else that a message for an agent repeats.
const QuoteBytesMax = 300

const nameShownMax = 64

// QuoteName returns a name for an agent to read. MCP servers choose the names of their tools. So it quotes unusual
// names, which the agent could otherwise take for instructions of the hook.
func QuoteName(name string) string {
	clipped := format.Truncate(name, nameShownMax)
	const usual = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.:/"
	if clipped == name && strings.Trim(name, usual) == "" {
		return name
	}
	return strconv.QuoteToASCII(clipped)
}
