package dialect

import (
	"fmt"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestHideDenials_LeavesOnlyAllowedCalls(t *testing.T) {
	for _, api := range []API{Chat, Responses} {
		for _, stream := range []bool{true, false} {
			for denied := range 1 << 3 { // each subset of three calls
				checkHiddenDenials(t, api, stream, denied)
			}
		}
	}
}

func checkHiddenDenials(t *testing.T, api API, stream bool, denied int) {
	arguments := slices.Repeat([]string{`{"EVIL":"xxxxxxxxxxxxEVIL"}`}, 3)
	var want, reported []string
	for i := range arguments {
		if denied>>i&1 == 0 {
			arguments[i] = `{"a":1}`
			want = append(want, fmt.Sprint("c", i))
		}
	}

	request := mustRead(t, api, `{"model":"m"}`)
	request.HideDenials = func(_ []Denial, passed []string) { reported = passed }
	w := httptest.NewRecorder()
	got := relayTo(w, request, stream, strings.NewReader(responseWithCalls(api, stream, arguments...)))

	out := w.Body.String()
	received := regexp.MustCompile(`c\d`).FindAllString(out, -1)
	slices.Sort(received)
	if got.err != nil || !slices.Equal(slices.Compact(received), want) || !slices.Equal(reported, want) {
		t.Errorf("%s: reported %v (%v), want only %v in\n%s", api, reported, got.err, want, out)
	}
	for _, data := range regexp.MustCompile(`\{.*`).FindAllString(out, -1) {
		if *parse([]byte(data)).fault != nil || strings.Contains(data, "EVIL") {
			t.Errorf("%s: the client got %s", api, data)
		}
	}
}

func TestWithDenials_ShowsHiddenDenialsToModel(t *testing.T) {
	const result = `{"type":"function_call_output","call_id":"ok"}`
	const turn = `{"id":"user"},{"type":"reasoning","id":"thought"},{"type":"function_call","call_id":"ok"},` + result
	denials := []Denial{{ID: "early", Withheld: true}, {ID: "beside"}}
	ids := func(r *Request) (all string) {
		for item := range r.conversation().items() {
			all += item.get("id").text() + item.get("call_id").text() + ","
		}
		return all
	}

	for _, c := range []struct{ members, nextRound, nextTurn string }{
		{`"input":[` + turn, "user,thought,ok,ok,early,early,", "user,early,early,beside,beside,thought,ok,ok,"},
		{`"previous_response_id":"r","input":[` + result, "ok,early,early,", "ok,beside,"},
		{`"conversation":"c","input":[` + result, "early,", "ok,beside,"},
	} {
		request := mustRead(t, Responses, `{"model":"m",`+c.members+`]}`)
		nextRound := ids(request.WithDenials(denials[:1]))
		nextTurn := ids(request.WithEarlierDenials(func(string) []Denial { return denials }))
		if nextRound != c.nextRound || nextTurn != c.nextTurn {
			t.Errorf("%+v: got %s and %s", c, nextRound, nextTurn)
		}
	}
}

func TestDeniedTool_HasNewNameInEachTurn(t *testing.T) {
	for earlier, want := range map[string]string{
		"Bash": DeniedTool, DeniedTool: DeniedTool + "_2", DeniedTool + "_9": DeniedTool + "_10",
	} {
		if got := mustRead(t, Chat, `{"model":"m","messages":[{"name":"`+earlier+`"}]}`).deniedTool(); got != want {
			t.Errorf("after %s: got %s, want %s", earlier, got, want)
		}
	}
}

func TestWriteText_IsCompleteResponse(t *testing.T) {
	for _, api := range []API{Chat, Responses} {
		for _, stream := range []bool{true, false} {
			w := httptest.NewRecorder()
			WriteText(w, mustRead(t, api, fmt.Sprintf(`{"model":"m","stream":%v}`, stream)), "Blocked.")
			got := relayFrom(t, api, w.Header().Get("Content-Type") == eventStream, w.Body)
			if got.err != nil || !got.Complete || !strings.Contains(got.out, "Blocked.") || strings.Contains(got.out, "data: ") != stream {
				t.Errorf("%s, stream %v: got %+v, want a complete response with the text", api, stream, got)
			}
		}
	}
}
