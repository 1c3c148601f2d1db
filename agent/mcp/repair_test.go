package mcp

import (
	"strings"
	"testing"
)

func TestTolerance_ForwardsAndRecordsMalformedResult(t *testing.T) {
	const room = messageDepthMax - 2
	for sent, recorded := range map[string]string{
		`"cut \ud83d"`:                         "\"cut \\ufffd\"",
		`{"\ude00":"\\ud83d\""}`:               "{\"\\ufffd\":" + `"\\ud83d\""}`,
		"\"caf\xe9\"":                          "\"caf\\ufffd\"",
		"[3." + strings.Repeat("1", 600) + "]": `["3.` + strings.Repeat("1", 600) + `"]`,

		`[NaN, -Infinity,1e999,1.5]`: `["NaN","-Infinity","1e999",1.5]`,
		`{"id":1,"\u0069d" :2}`:      `{"id":1,"id (repeated as field 2)":2}`,
		nestedArrays(room + 2):       strings.Replace(nestedArrays(room), "[]", `["[[]]"]`, 1),
	} {
		withVirtualSession(t, func(s *session) {
			s.mustReachServer(toolCall(1, "find", "{}"))
			s.mustReachClient(rpcNotification("notifications/message", `{"data":`+sent+"}"))
			s.mustReachClient(rpcResponse(1, `{"v":`+sent+"}"))
			s.expectRecorded(1, `false {"v":`+recorded+"}")
		})
	}
}

func TestTolerance_AcceptsNonstandardServerEnvelopes(t *testing.T) {
	for line, recorded := range map[string]string{
		byteOrderMark + rpcResponse(1, "{}"): "false {}",
		"[" + rpcResponse(1, "{}") + "]":     "false {}",
		rpcResponse(1, "{\r}"):               "false {}",
		rpcResponse(1, `{},"error":null`):    "false {}",
		rpcResponse(1, `null,"error":{}`):    "true {}",
	} {
		withVirtualSession(t, func(s *session) {
			s.mustReachServer(toolCall(1, "find", "{}"))
			s.fromServer([]byte(line))
			fieldAt(t, s.expect(s.client, `"result"`))
			s.expectRecorded(1, recorded)
		})
	}
}

func TestTolerance_AllowsLoneSurrogateOutsideCalls(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.mustReachServer(rpcResponse(1, `{"content":{"text":"cut \ud83d"}}`))
		s.mustReachServer(rpcRequest(1, "prompts/get", `{"arguments":{"q":"cut \ud83d"}}`))
	})
}

func TestSplitBatch_BoundsAllocations(t *testing.T) {
	const numbers = 100_000
	line := []byte("[" + strings.Repeat("1,", numbers) + "1]")
	if got := testing.AllocsPerRun(1, func() { splitBatch(line) }); got > numbers/2 {
		t.Errorf("a list of %d numbers took %v allocations, want far fewer", numbers, got)
	}
}
