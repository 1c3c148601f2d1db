package dialect

import (
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
)

// framings returns ways to write a stream that the standard allows, and that some clients misread.
func framings() map[string]func(string) string {
	replace := func(pairs ...string) func(string) string { return strings.NewReplacer(pairs...).Replace }
	return map[string]func(string) string{
		"byte order mark": func(stream string) string { return byteOrderMark + stream },
		"CR":              replace("\n", "\r"),
		"CR, then CRLF":   replace("\n\n", "\r\r\n"),
		"LF, then CR":     replace("\n\n", "\n\r"),
		"two data lines":  replace("data: {", "data: {\n: between\ndata:"),
		"empty data line": replace("data: ", "data\ndata: "),
		"unknown fields":  replace("data: ", "Data: EVIL\n data: EVIL\nx\n\ufeffdata: EVIL\ndata: "),
		"line in comment": replace("data: ", ":\u2028data: EVIL\ndata: "),
		"two names":       replace("event: ", "event: ping\nevent: "),
		"heartbeats":      replace("\n\n", "\n\nevent: ping\ndata: EVIL\n\n"),
	}
}

func TestEveryFramingReachesTheClientInTheUsualForm(t *testing.T) {
	withoutFillers := strings.NewReplacer("data: { ", "data: {", ":\n\n", "")
	for _, api := range []API{Chat, Messages, Responses} {
		usual := answerWith(api, true, `{"a":1}`, `{"EVIL":2}`)
		want := relayText(t, api, usual)

		for name, reframe := range framings() {
			in := reframe(usual)
			for _, from := range []io.Reader{strings.NewReader(in), iotest.OneByteReader(strings.NewReader(in))} {
				got := relayFrom(t, api, true, from)
				if got.err != nil || withoutFillers.Replace(got.out) != want.out || string(got.Body) != in {
					t.Errorf("%s, %s: the client got %q (%v), want %q", api, name, got.out, got.err, want.out)
				}
			}
		}
	}
}

func TestAnEventThatEndsWithCRPassesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, backend := io.Pipe()
		defer backend.Close()
		w := httptest.NewRecorder()
		go relayTo(w, mustRead(t, Chat, `{"model":"m"}`), true, from)

		want := events(chunk(`{"content":"hi"}`))
		_, _ = io.WriteString(backend, strings.ReplaceAll(want, "\n", "\r"))
		synctest.Wait()
		if w.Body.String() != want {
			t.Errorf("the client has %q, want %q", w.Body, want)
		}
	})
}

func TestAStreamWithAnotherContentTypeIsJudged(t *testing.T) {
	request := mustRead(t, Chat, `{"model":"m","stream":true}`)
	got := relayTo(httptest.NewRecorder(), request, false, strings.NewReader(answerWith(Chat, true, "{}")))
	if got.err != nil || len(got.judged) != 1 {
		t.Errorf("judged %q (%v), want one call", got.judged, got.err)
	}
}

func TestEmptyMembersAreNoCall(t *testing.T) {
	for _, member := range []string{
		`"function_call":{"name":"","arguments":""}`, `"function_call":{"name":null}`, `"function_call":{}`,
		`"function_call":""`, `"tool_calls":[ ]`, `"tool_calls":{}`, `"tool_calls":""`, `"tool_calls":[null,{}]`,
		`"tool_calls":[{"index":0,"id":"","type":"function","function":{"name":"","arguments":""},"custom":{}}]`,
	} {
		message := `{"content":"4",` + member + `}`
		for in, calls := range map[string]int{
			`{"error":{},"choices":[{"message":` + message + `}]}`:                                               0,
			events(chunk(message), "[DONE]"):                                                                     0,
			events(chunk(message), piece("0", "a", "x", "{"), chunk(message), piece("0", "", "", "}"), "[DONE]"): 1,
		} {
			if got := relayText(t, Chat, in); got.err != nil || got.out != in || len(got.judged) != calls {
				t.Errorf("%s: judged %q (%v), want %d calls; the client got %s", in, got.judged, got.err, calls, got.out)
			}
		}
	}

	for _, entry := range []string{
		`{"name":"x","arguments":"EVIL"}`, `{"function":{"arguments":"EVIL"}}`, `"EVIL"`,
		`{"function":{"name":"x","arguments":"\"EVIL\""},"custom":{"name":""}}`,
	} {
		got := relayText(t, Chat, `{"choices":[{"message":{"tool_calls":[`+entry+`]}}]}`)
		if strings.Contains(got.out, "EVIL") {
			t.Errorf("%s passed as an empty call", entry)
		}
	}
}

func TestCallsAreNumberedWithoutGaps(t *testing.T) {
	for _, arguments := range []string{`"good"`, `"EVIL"`} {
		numbered := func(a, b string) string {
			return events(piece(a, "a", "x", "{"), piece(b, "b", "y", arguments), piece(a, "", "", "}"), "[DONE]")
		}

		want := relayText(t, Chat, numbered("0", "1"))
		for _, in := range []string{numbered("1", "2"), numbered("0", "7"), numbered("1", "0"), numbered("3", "null")} {
			if got := relayText(t, Chat, in); got.err != nil || got.out != want.out || !slices.Equal(got.judged, want.judged) {
				t.Errorf("%s: the client got %s (%v), want %s", in, got.out, got.err, want.out)
			}
		}
	}
}

func TestOnlyTheRequestMakesAShellHosted(t *testing.T) {
	const (
		hosted = `{"type":"shell","environment":{"type":"container_auto"}}`
		local  = `{"type":"shell"}`
		item   = `{"type":"shell_call","call_id":"a","action":{"commands":["EVIL"]},"environment":{"type":"container_reference"}}`
	)
	in := events(responseHead, itemEvent("added", 0, item),
		`{"type":"response.shell_call_command.delta","output_index":0,"delta":"EVIL"}`, itemEvent("done", 0, item),
		`{"type":"response.shell_call_output_content.delta","item_id":"o1","output_index":1,"delta":{"stdout":"hi"}}`,
		`{"type":"response.new_search_call_query.delta","output_index":2,"delta":"hi"}`, completed(item))

	for tools, passes := range map[string]bool{
		hosted: true, "": false, local: false, hosted + "," + local: false,
		hosted + `,{"type":"local_shell"}`: false, hosted + `,{"type":"function","name":"shell"}`: false,
	} {
		w := httptest.NewRecorder()
		got := relayTo(w, mustRead(t, Responses, `{"model":"m","tools":[`+tools+`]}`), true, strings.NewReader(in))
		if out := w.Body.String(); got.err != nil || (out == in) != passes || strings.Contains(out, "EVIL") != passes {
			t.Errorf("with the tools [%s], the client got %s (%v); want it unchanged: %v", tools, out, got.err, passes)
		}
	}
}

func TestNoAnswerIsMadeInTheBackground(t *testing.T) {
	const want = `{"model":"m","background":false}`
	for _, asked := range []string{"true", `"true"`, "1", "false"} {
		if got := mustRead(t, Responses, `{"model":"m","background":`+asked+`}`).Body; string(got) != want {
			t.Errorf("with %s, the backend gets %s, want %s", asked, got, want)
		}
	}
}

// argumentsByPlace assembles calls as OpenAI's SDK for Python does: the first list sets their places.
func argumentsByPlace(stream string) (arguments []string) {
	for line := range strings.Lines(stream) {
		isFirst := len(arguments) == 0
		for choice := range parse([]byte(strings.TrimPrefix(line, "data: "))).get("choices").items() {
			for entry := range choice.get("delta").get("tool_calls").items() {
				if text := entry.get("function").get("arguments").text(); isFirst {
					arguments = append(arguments, text)
				} else {
					arguments[entry.index()] += text
				}
			}
		}
	}
	return slices.DeleteFunc(arguments, func(text string) bool { return text == "" })
}

func TestAShiftedListMixesNoArguments(t *testing.T) {
	const (
		a = `{"index":0,"id":"a","function":{"name":"x","arguments":"\"EV"}}`
		b = `{"index":1,"id":"b","function":{"name":"y","arguments":"\"O"}}`
	)
	list := func(entries ...string) string { return chunk(`{"tool_calls":[` + strings.Join(entries, ",") + `]}`) }

	for want, in := range map[string]string{
		`"EVEN" "OIL"`: events(list(`{"index":0}`, a, b), piece("0", "", "", `EN"`), piece("1", "", "", `IL"`), "[DONE]"),
		`"EVEN OIL"`:   events(list(a, `{"index":0,"function":{"arguments":"EN O"}}`), piece("0", "", "", `IL"`), "[DONE]"),
	} {
		got := relayText(t, Chat, in)
		if assembled := strings.Join(argumentsByPlace(got.out), " "); got.err != nil || assembled != want {
			t.Errorf("%s: the client assembles %s (%v), want %s", in, assembled, got.err, want)
		}
	}
}

func TestRelay_AllowsEmptyArgumentsAmongOtherCalls(t *testing.T) {
	eachForm(t, func(t *testing.T, api API, stream bool) {
		in := answerWith(api, stream, "", `{"a":1}`, "", `{"EVIL":2}`, "")
		in = strings.ReplaceAll(in, `"input":}`, `"input":{}}`) // Messages has an object, not a text
		want := []string{"c0 Bash {}", `c1 Bash {"a":1}`, "c2 Bash {}", `c3 denied_by_bizra {"reason":"No."}`, "c4 Bash {}"}

		got := relayText(t, api, in)
		if client := relayText(t, api, got.out); got.err != nil || got.InvalidCalls > 0 || !slices.Equal(client.judged, want) {
			t.Errorf("the client read %q (%v), want %q, in\n%s", client.judged, got.err, want, got.out)
		}
	})
}

// A client may join the calls at one index or with one ID. If the first call stayed empty, its tool would then run
// with the arguments of the second.
func TestRelay_SpellsOutEmptyArgumentsAmongOtherCalls(t *testing.T) {
	const second = `{"a":1}`
	for name, c := range map[string]struct{ first, next string }{
		"own index":    {piece("0", "a", "x", ""), piece("1", "b", "y", second)},
		"shared index": {piece("0", "a", "x", ""), piece("0", "b", "y", second)},
		"no index":     {piece("null", "a", "x", ""), piece("null", "b", "y", second)},
		"shared ID":    {piece("0", "a", "x", ""), piece("1", "a", "y", second)},
		"no arguments": {chunk(`{"tool_calls":[{"id":"a","function":{"name":"x"}}]}`), piece("1", "b", "y", second)},
		"legacy":       {chunk(`{"function_call":{"name":"x","arguments":""}}`), piece("0", "b", "y", second)},
	} {
		got := relayText(t, Chat, events(c.first, c.next, "[DONE]"))
		spelledOut := strings.Count(got.out, `{"arguments":"{}","name":"x"}`) == 1 && strings.Contains(got.out, c.next)
		client := relayText(t, Chat, got.out)
		if got.err != nil || len(got.judged) != 2 || !spelledOut || !slices.Equal(client.judged, got.judged) {
			t.Errorf("%s: evaluated %q (%v), want both calls, and {} for the first in\n%s", name, got.judged, got.err, got.out)
		}
	}
}
