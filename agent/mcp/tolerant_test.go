package mcp

import (
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

func nested(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

func TestASloppyResultPassesAndIsRecorded(t *testing.T) {
	const room = messageDepthMax - 2
	for sent, recorded := range map[string]string{
		`"cut \ud83d"`:               "\"cut \\ufffd\"",
		`{"\ude00":"\\ud83d\""}`:     "{\"\\ufffd\":" + `"\\ud83d\""}`,
		"\"caf\xe9\"":                "\"caf\\ufffd\"",
		`[NaN, -Infinity,1e999,1.5]`: `["NaN","-Infinity","1e999",1.5]`,
		`{"id":1,"\u0069d" :2}`:      `{"id":1,"id (repeated as field 2)":2}`,
		nested(room + 2):             strings.Replace(nested(room), "[]", `["[[]]"]`, 1),
	} {
		virtual(t, func(s *session) {
			s.up(toolCall(1, "find", "{}"))
			s.down(notification("notifications/message", `{"data":`+sent+"}"))
			s.down(response(1, `{"v":`+sent+"}"))
			s.recorded(1, `false {"v":`+recorded+"}")
		})
	}
}

func TestSloppyEnvelopesOfAServer(t *testing.T) {
	for line, recorded := range map[string]string{
		byteOrderMark + response(1, "{}"): "false {}",
		"[" + response(1, "{}") + "]":     "false {}",
		response(1, "{\r}"):               "false {}",
		response(1, `{},"error":null`):    "false {}",
		response(1, `null,"error":{}`):    "true {}",
	} {
		virtual(t, func(s *session) {
			s.up(toolCall(1, "find", "{}"))
			s.fromServer([]byte(line))
			member(t, s.expect(s.client, `"result"`))
			s.recorded(1, recorded)
		})
	}
}

func TestAClientMayCutAStringOutsideOfCalls(t *testing.T) {
	virtual(t, func(s *session) {
		s.up(response(1, `{"content":{"text":"cut \ud83d"}}`))
		s.up(rpc(1, "prompts/get", `{"arguments":{"q":"cut \ud83d"}}`))
	})
}

func TestFormsOfEvents(t *testing.T) {
	for text, retry := range map[string]time.Duration{
		byteOrderMark + "data:a\ndata: b\nid:7\nretry: soon\n\n":    0,
		"retry: 500\rid: 7\rdata: a\rdata: b\r\r":                   500 * time.Millisecond,
		"retry: 0\r\nid: 7\r\ndata: a\r\n: note\r\ndata: b\r\n\r\n": reconnectAfterMin,
		"retry: 99999999\nid: 7\n\ndata: a b\n\n":                   reconnectAfterMax,
	} {
		got := ""
		from := &stream{receive: func(line []byte) { got += string(line) }}
		noError(t, from.events(iotest.OneByteReader(strings.NewReader(text))))
		if got != "a b" || from.last != "7" || from.retry != retry {
			t.Errorf("%q: data %q, id %q, retry %v; want a b, 7 and %v", text, got, from.last, from.retry, retry)
		}
	}
}

func TestALongListOfNumbersIsNotSplit(t *testing.T) {
	const numbers = 100_000
	line := []byte("[" + strings.Repeat("1,", numbers) + "1]")
	if got := testing.AllocsPerRun(1, func() { splitBatch(line) }); got > numbers/2 {
		t.Errorf("a list of %d numbers took %v allocations, want far fewer", numbers, got)
	}
}
