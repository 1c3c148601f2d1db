package record

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
)

// A call is done or failed only if its tool has said so. After a cancellation, a timeout, a signal or a lost
// connection, the tool may have completed its work, and whoever trusts "failed" would repeat that.

// name returns the value of [store.LogLine.Result] for a call that ran, or "" if its tool has given no result.
func (result Result) name() string {
	switch {
	case result.Interrupted, result.Failed && interruption.MatchString(errorHead(result.Output)):
		return ""
	case result.Failed:
		return store.ResultFailed
	case result.Uncertain:
		return store.ResultReturned
	default:
		return store.ResultDone
	}
}

// interruption matches an error that a client has written in place of the tool's result. Most integrations see only
// such a text. A false match makes the log say less, so the patterns may be generous.
var interruption = regexp.MustCompile(strings.Join([]string{
	// The SDKs begin an error with its type.
	`^(\w*(Timeout|Connection|Transport|Network|Disconnected)\w*|(Read|Write|Connect|RemoteProtocol|Socket)Error):`,
	`^(CancelledError|AbortError|APIUserAbortError|IncompleteRead):`,

	// HTTP and MCP clients
	`^(\w+: )?(Request ('.*' )?(timed out|cancell?ed)|Timed out while waiting|Connection closed|timeout of \d)`,
	`^\w+: (fetch failed|terminated$|socket hang up|aborted$|<urlopen error|(\w+ )?E(CONNRESET|TIMEDOUT|PIPE))`,
	`^(\w+: )?(Request|Th(is|e) operation) (was )?aborted`,
	`MCP error -32(000: Connection closed|001: |800: )`,
	`^MCP server "[^"]*" .*(timed out|disconnected|closed)`,
	`^bizra( mcp:| rejected a message from the server)`,

	// Agent CLIs
	`^(<\w+>)?(Command|Tool (execution|call)|Operation) (was )?(automatically )?(timed out|aborted|cancell?ed|killed)`,
	`^(\[Request interrupted|User cancelled|The user doesn't want to proceed|Exit code (129|130|137|143)\b)`,
}, "|"))

// errorHead returns the beginning of the text in an error: a string, a list of content blocks, or an object with one.
func errorHead(output []byte) string {
	const bytesMax = 1024

	value, err := policy.ParseInput(output)
	text := string(output)
	if err == nil {
		text = firstText(value)
	}
	return text[:min(len(text), bytesMax)]
}

func firstText(value pci.Value) string {
	switch value.Kind() {
	case pci.ArrayKind:
		for _, block := range value.Elems() {
			return firstText(block)
		}
	case pci.ObjectKind:
		return firstText(cmp.Or(value.At("error"), value.At("message"), value.At("content"), value.At("text")))
	default:
	}
	return value.String()
}
