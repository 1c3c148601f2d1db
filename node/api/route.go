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

// route describes an endpoint. The server validates requests against it, and TestOpenAPI generates openapi.json from
// it.
type route struct {
	method        string
	path          string // a pattern of [http.ServeMux]
	summary       string
	params        []param
	requestTypes  map[string]any // by media type: a value with the Go type of the request body
	responseTypes map[string]any // the same for the response with status 200
	errors        []int          // statuses of problem documents, besides those that every route can return
	// returnsReceipt is true if the response is a receipt. Its status then depends on the receipt's code.
	returnsReceipt bool
	// role is the minimum role that a request needs; see [auth.Principal.Authorize].
	role auth.Role
	// showsEntries is true if the response includes more for readers and for an entry's agent; see [view.checkMayView].
	showsEntries bool
	// parsesOwnQuery is true if the route parses its query itself.
	parsesOwnQuery bool
	handle         handler
	// serve replaces handle if the route writes the response itself. It may return an error only before its first
	// write.
	serve func(w http.ResponseWriter, r *http.Request, a args) error
}

// get returns a GET route. Only the type of response matters: it describes the JSON in openapi.json.
func get(role auth.Role, path, summary string, response any, h handler, params ...param) route {
	return route{
		role:          role,
		method:        http.MethodGet,
		path:          path,
		summary:       summary,
		responseTypes: inJSON(response),
		handle:        h,
		params:        params,
	}
}

// post returns a POST route. Only the types of body and response matter: they describe the JSON in openapi.json.
func post(role auth.Role, path, summary string, body, response any, h handler) route {
	return route{
		role:          role,
		method:        http.MethodPost,
		path:          path,
		summary:       summary,
		requestTypes:  inJSON(body),
		responseTypes: inJSON(response),
		handle:        h,
	}.
		withErrors(http.StatusRequestTimeout, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType)
}

// Placeholders for JSON that openapi.json describes, but that has no Go type.
type (
	form       string         // JSON that another package encodes and decodes by hand; forms_test.go has its fields
	oneOf      []any          // a value of one of several types
	eventTypes map[string]any // server-sent events: the type of the data by kind
)

// serveWith returns a [route.serve] that calls a handler.
func serveWith(h http.Handler) func(w http.ResponseWriter, r *http.Request, a args) error {
	return func(w http.ResponseWriter, r *http.Request, _ args) error {
		h.ServeHTTP(w, r.WithContext(r.Context())) // a copy, because the handler may have its own patterns
		return nil
	}
}

func inJSON(v any) map[string]any { return map[string]any{wire.MediaJSON: v} }

// withErrors adds statuses with which the route can return a problem document.
func (rt route) withErrors(statuses ...int) route {
	rt.errors = append(slices.Clip(rt.errors), statuses...)
	return rt
}

// showingEntries marks a route that calls [view.checkMayView].
func (rt route) showingEntries() route {
	rt.showsEntries = true
	return rt
}

// withMediaType replaces the media type of the response.
func (rt route) withMediaType(media string) route {
	rt.responseTypes = map[string]any{media: rt.responseTypes[wire.MediaJSON]}
	return rt
}

const (
	inQuery  = "query"
	inPath   = "path"
	inHeader = "header"
)

// param describes a request parameter. At most one kind of constraint applies. Without any, the value is a string of at
// most [pathIDBytesMax] bytes.
type param struct {
	in, name     string
	description  string
	defaultValue string

	low, high   int64          // bounds of an integer, if high is not 0
	durationMax time.Duration  // upper bound of a duration, if it is not 0
	isTime      bool           // a time in RFC 3339
	choices     []string       // valid values
	isList      bool           // several of the choices are allowed, separated by commas
	pattern     *regexp.Regexp // pattern of a string
	expected    string         // describes pattern in error messages
}

// validate returns "" for a valid value, otherwise a description of the valid ones.
func (p *param) validate(value string) (expected string) {
	switch {
	case p.high != 0:
		if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < p.low || n > p.high {
			return "an integer from " + strconv.FormatInt(p.low, 10) + " to " + strconv.FormatInt(p.high, 10)
		}
	case p.durationMax != 0:
		if d, err := time.ParseDuration(value); err != nil || d < 0 || d > p.durationMax {
			return "a duration such as 10s, from 0s to " + p.durationMax.String()
		}
	case p.isTime:
		if at, err := time.Parse(time.RFC3339, value); err != nil || at.Year() < 1970 || at.Year() > 2100 {
			return "a timestamp such as 2026-12-01T14:00:00Z"
		}
	case p.isList:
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
			return p.expected
		}
	case len(value) > pathIDBytesMax:
		return "a string of at most " + strconv.Itoa(pathIDBytesMax) + " bytes"
	}
	return ""
}

// args are the values of a request's parameters by name. They are already checked.
type args map[string]string

// parseArgs checks a request's method, and returns its validated parameters, with defaults for missing ones. It rejects
// unknown parameters, because ignoring them would return something other than what the client wants.
func (rt *route) parseArgs(r *http.Request) (args, error) {
	if f := checkMethod(r, rt.method); f != nil {
		return nil, f
	}
	if rt.parsesOwnQuery {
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
				format.Truncate(name, 40), rt.queryParamNames())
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
			if p.defaultValue != "" {
				parsed[p.name] = p.defaultValue
			}
			continue
		}

		if expected := p.validate(value); expected != "" {
			return nil, failf(http.StatusBadRequest, "Invalid value %q for %s: must be %s.",
				format.Truncate(value, 80), p.name, expected)
		}
		parsed[p.name] = value
	}

	return parsed, nil
}

// queryParamNames lists the route's query parameters, for an error message.
func (rt *route) queryParamNames() string {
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

// number returns an integer parameter, or defaultValue if the request has none.
func (a args) number(name string, defaultValue int64) int64 {
	if n, err := strconv.ParseInt(a[name], 10, 64); err == nil {
		return n
	}
	return defaultValue
}

// time returns a time, or the zero time if the request has none.
func (a args) time(name string) time.Time {
	at, _ := time.Parse(time.RFC3339, a[name]) // the route has checked the format
	return at
}

func (a args) limit() int { return int(a.number(limitParam, wire.PageItemsDefault)) }

func (a args) consistency() Consistency { return Consistency(a[consistencyParam]) }
