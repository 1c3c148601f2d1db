package api

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

// route is an endpoint. The server checks requests by it, and TestOpenAPI describes it in openapi.json.
type route struct {
	method string
	path   string // a pattern of [http.ServeMux]
	about  string
	params []param
	takes  map[string]any // by media type: a value with the Go type of the request body
	gives  map[string]any // the same for the response with status 200
	errors []int          // statuses of problem documents, besides those that every route can return
	// decides is true if the response is a receipt. Its status then depends on the receipt's code.
	decides bool
	// role is the least role that a request needs; see [auth.Principal.Authorize].
	role auth.Role
	// showsEntries is true if the response has more for readers and for an entry's agent: see [view.mayShow].
	showsEntries bool
	// anyQuery is true if the route parses its query itself.
	anyQuery bool
	handle   handler
	// serve replaces handle if the route writes the response itself. It may return an error until it has written
	// something.
	serve func(w http.ResponseWriter, r *http.Request, a args) error
}

func get(role auth.Role, path, about string, answer any, h handler, params ...param) route {
	return route{
		role:   role,
		method: http.MethodGet,
		path:   path,
		about:  about,
		gives:  inJSON(answer),
		handle: h,
		params: params,
	}
}

func post(role auth.Role, path, about string, body, answer any, h handler) route {
	return route{
		role:   role,
		method: http.MethodPost,
		path:   path,
		about:  about,
		takes:  inJSON(body),
		gives:  inJSON(answer),
		handle: h,
	}.
		or(http.StatusRequestTimeout, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType)
}

// Types of JSON that openapi.json describes and that are no Go types.
type (
	form   string         // JSON that another package encodes and decodes by hand; forms_test.go has its fields
	oneOf  []any          // a value of one of several types
	events map[string]any // server-sent events: the type of the data by kind
)

// serveWith returns a [route.serve] that calls a handler.
func serveWith(h http.Handler) func(w http.ResponseWriter, r *http.Request, a args) error {
	return func(w http.ResponseWriter, r *http.Request, _ args) error {
		h.ServeHTTP(w, r.WithContext(r.Context())) // a copy, because the handler may have its own patterns
		return nil
	}
}

func inJSON(v any) map[string]any { return map[string]any{wire.MediaJSON: v} }

// or adds statuses of problem documents.
func (rt route) or(statuses ...int) route {
	rt.errors = append(slices.Clip(rt.errors), statuses...)
	return rt
}

// showing marks a route that calls [view.mayShow].
func (rt route) showing() route {
	rt.showsEntries = true
	return rt
}

// as replaces the media type of the response.
func (rt route) as(media string) route {
	rt.gives = map[string]any{media: rt.gives[wire.MediaJSON]}
	return rt
}

const (
	inQuery  = "query"
	inPath   = "path"
	inHeader = "header"
)

// param is a parameter of a request. Without any of the last fields, its value is a text of at most [pathIDBytesMax]
// bytes.
type param struct {
	in, name  string
	about     string
	otherwise string // default value

	low, high int64          // limits of a whole number, if high is not 0
	longest   time.Duration  // longest duration, if it is not 0
	date      bool           // a time in RFC 3339
	choices   []string       // valid values
	several   bool           // several of the choices are allowed, separated by commas
	pattern   *regexp.Regexp // pattern of a text
	must      string         // description of pattern for people
}

// check returns "" for a valid value, otherwise a description of the valid ones.
func (p *param) check(value string) (must string) {
	switch {
	case p.high != 0:
		if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < p.low || n > p.high {
			return "an integer from " + strconv.FormatInt(p.low, 10) + " to " + strconv.FormatInt(p.high, 10)
		}
	case p.longest != 0:
		if d, err := time.ParseDuration(value); err != nil || d < 0 || d > p.longest {
			return "a duration such as 10s, from 0s to " + p.longest.String()
		}
	case p.date:
		if at, err := time.Parse(time.RFC3339, value); err != nil || at.Year() < 1970 || at.Year() > 2100 {
			return "a timestamp such as 2026-12-01T14:00:00Z"
		}
	case p.several:
		for one := range strings.SplitSeq(value, ",") {
			if !slices.Contains(p.choices, one) {
				return "one or more of " + strings.Join(p.choices, ",")
			}
		}
	case p.choices != nil:
		if !slices.Contains(p.choices, value) {
			return strings.Join(p.choices, " or ")
		}
	case p.pattern != nil:
		if !p.pattern.MatchString(value) {
			return p.must
		}
	case len(value) > pathIDBytesMax:
		return "a string of at most " + strconv.Itoa(pathIDBytesMax) + " bytes"
	}
	return ""
}

// args are the values of a request's parameters by name. They are already checked.
type args map[string]string

// read returns the parameters of a request. It refuses unknown ones, because ignoring them would return something else
// than the client wants.
func (rt *route) read(r *http.Request) (args, error) {
	if f := checkMethod(r, rt.method); f != nil {
		return nil, f
	}
	if rt.anyQuery {
		return nil, nil
	}

	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, failf(http.StatusBadRequest, "Failed to parse query %q. Percent-encode its values.",
			format.Truncate(r.URL.RawQuery, 80))
	}

	for name, values := range query {
		if !slices.ContainsFunc(rt.params, func(p param) bool { return p.in == inQuery && p.name == name }) {
			return nil, failf(http.StatusBadRequest, "Unknown query parameter %q. This endpoint accepts %s.",
				format.Truncate(name, 40), rt.known())
		}
		if len(values) != 1 {
			return nil, failf(http.StatusBadRequest, "Query parameter %q appears %d times but is allowed only once.",
				name, len(values))
		}
	}

	parsed := make(args, len(rt.params))
	for i := range rt.params {
		p := &rt.params[i]
		value := r.PathValue(p.name)
		given := true
		switch p.in {
		case inQuery:
			value = query.Get(p.name)
			given = query.Has(p.name)
		case inHeader:
			value = r.Header.Get(p.name)
			given = value != ""
		}

		if !given {
			if p.otherwise != "" {
				parsed[p.name] = p.otherwise
			}
			continue
		}

		if must := p.check(value); must != "" {
			return nil, failf(http.StatusBadRequest, "Invalid value %q for %s: must be %s.",
				format.Truncate(value, 80), p.name, must)
		}
		parsed[p.name] = value
	}

	return parsed, nil
}

func (rt *route) known() string {
	var names []string
	for _, p := range rt.params {
		if p.in == inQuery {
			names = append(names, p.name)
		}
	}
	if names == nil {
		return "no parameters"
	}
	return strings.Join(names, ", ")
}

// number returns a whole number, or otherwise if the request has none.
func (a args) number(name string, otherwise int64) int64 {
	if n, err := strconv.ParseInt(a[name], 10, 64); err == nil {
		return n
	}
	return otherwise
}

// time returns a time, or the zero time if the request has none.
func (a args) time(name string) time.Time {
	at, _ := time.Parse(time.RFC3339, a[name]) // the route has checked the format
	return at
}

func (a args) limit() int { return int(a.number(limitParam, wire.PageItemsDefault)) }

func (a args) consistency() Consistency { return Consistency(a[consistencyParam]) }
