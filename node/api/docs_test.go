package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/test/kit/manual"
)

func TestEndpointsDocument(t *testing.T) {
	s, err := New(struct{ Backend }{}, Config{Registry: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}

	want := "| method and path | what it does | query parameters | role |\n| --- | --- | --- | --- |\n"
	for _, section := range s.sections() {
		want += "| **" + section.name + "** | | | |\n"
		for _, rt := range section.routes {
			var names []string
			for _, p := range rt.params {
				if p.in == inQuery && p.name != consistencyParam {
					names = append(names, "`"+p.name+"`")
				}
			}
			want += fmt.Sprintf("| `%s %s` | %s | %s | %v |\n",
				rt.method, strings.Replace(rt.path, "{path...}", "…", 1), rt.summary, strings.Join(names, ", "), describeRole(&rt))
		}
	}

	manual.CheckPart(t, "../../docs/reference/http.md", "endpoints", want)
}

// describeRole says who may use a route.
func describeRole(rt *route) string {
	hasPublicPart := strings.HasSuffix(rt.path, "/history") || strings.Contains(rt.path, "/requests/")
	if rt.showsEntries && !hasPublicPart {
		return "reader, or an agent with its own key"
	}
	return rt.role.String()
}
