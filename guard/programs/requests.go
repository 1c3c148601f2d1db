package programs

import (
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/address"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

// request is the request that a program such as curl or wget sends.
type request struct {
	url, method, out string
	bodies, headers  []string
	file             bool // a file describes the request
}

var (
	bodyOptions   = strings.Fields("-d --data --data-raw --data-binary --data-urlencode --data-ascii -F --form --form-string --json --post-data --body-data -Body")
	fileOptions   = strings.Fields("-T --upload-file --post-file --body-file -InFile")
	headerOptions = strings.Fields("-H --header -u --user -b --cookie --oauth2-bearer -Headers --http-user --http-password")
	otherOptions  = strings.Fields(`-A -e -m --max-time --connect-timeout --retry -w --write-out --cacert --cert --key -x --proxy -c --resolve -P --retry-delay
		--user-agent --timeout --tries -t -D --limit-rate --directory-prefix`)
)

func parseRequest(name string, args []string) request {
	var r request
	for i := 0; i < len(args); i++ {
		a := args[i]
		value := ""
		joined := false
		if i+1 < len(args) {
			value = args[i+1]
		}
		if k, v, ok := strings.Cut(a, "="); ok && strings.HasPrefix(a, "--") {
			a = k
			value = v
			joined = true
		}

		if len(a) > 2 && a[0] == '-' && a[1] != '-' && !match.HasPrefix(a, "-In", "-Out", "-Me", "-Bo", "-He", "-Ur") { // not a PowerShell option
			if at := strings.IndexAny(a, "oXdHFTuK"); at == len(a)-1 { // -sSo file
				a = "-" + a[at:]
			} else if at > 0 && (at == 1 || strings.Trim(a[1:at], "sSLfkvgiIN") == "") { // -XPOST
				a, value, joined = "-"+a[at:at+1], a[at+1:], true
			}
		}

		switch {
		case match.In(a, bodyOptions...):
			r.bodies = append(r.bodies, value)
		case match.In(a, fileOptions...):
			r.bodies = append(r.bodies, "@"+value)
		case match.In(a, headerOptions...):
			r.headers = append(r.headers, value)
		case a == "-X" || a == "--request" || a == "--method" || a == "-Method":
			r.method = strings.ToUpper(value)
		case a == "-o" || a == "--output" || a == "--output-document" || a == "-OutFile" || a == "-O" && name != "curl":
			r.out = value
		case a == "-K" || a == "--config" || a == "-i" && name == "wget" || a == "--input-file":
			r.file = true
		case a == "--url" || a == "-Uri":
			r.url = value
		case match.In(a, otherOptions...):
		default:
			joined = true
			switch {
			case a != "" && a[0] != '-' && r.url == "" && !(i == 0 && match.In(a, "GET", "POST", "PUT", "DELETE", "PATCH")):
				r.url = a
			case match.In(a, "DELETE", "POST", "PUT", "PATCH"):
				r.method = a
			case r.url != "" && strings.Contains(a, "=") && a[0] != '-': // http POST x.dev a=b
				r.bodies = append(r.bodies, a)
			}
		}

		if !joined {
			i++
		}
	}

	return r
}

// changing reports whether the method of the request is one that changes something.
func (r *request) changing() bool {
	return r.method != "" && r.method != "GET" && r.method != "HEAD" && r.method != "OPTIONS" || r.method == "" && len(r.bodies) > 0
}

// pays reports whether the request moves real money, judging by its path and its fields.
func (r *request) pays() bool {
	endpoint, query, _ := strings.Cut(mark.Readable(r.url), "?")
	if !r.changing() || r.method == "DELETE" || trying(endpoint+" "+strings.Join(r.headers, " ")) {
		return false
	}

	_, file := address.Split(endpoint)
	return act.Pays(act.Words("create "+path.Base(file)), fieldsOf(query+"&"+strings.Join(r.bodies, " ")))
}

// describesMachine reports whether a command asks a cloud's metadata service for only one fact that is not secret.
func describesMachine(address string, args []string) bool {
	text := strings.Join(args, " ")
	return strings.Count(text, "://") < 2 && strings.Count(text, "/") == strings.Count(address, "/") && !strings.ContainsAny(address, "?#{") &&
		match.HasSuffix(address, "/zone", "/region", "/availability-zone",
			"/hostname", "-hostname", "/instance/id", "/instance/name", "/instance-id", "/instance-type", "/machine-type", "/ami-id", "project-id", "-ipv4", "/external-ip")
}

func fetch(s *shell.Shell, args []string, in string) string {
	r := parseRequest(args[0], args[1:])
	if r.file {
		report(s, effect.Run, effect.Code, effect.UnknownPlace, false, "a request that a file describes")
	}
	if file, ok := strings.CutPrefix(r.url, "file://"); ok {
		return s.Read(file)
	}

	for _, metadata := range []string{
		"169.254.169.254", "metadata.google.internal", "://metadata/", "169.254.170.2", "100.100.100.200",
		"fd00:ec2::254",
	} {
		if strings.Contains(r.url, metadata) && !describesMachine(r.url, args) {
			return mark.New(mark.Secrets, mark.Origin(effect.Remote, metadata))
		}
	}

	if far := detour(s, args[1:], r.url); far != "" {
		r.url = far
	}

	local := isLocal(r.url)
	if !local {
		pays := r.pays()
		for _, b := range r.bodies {
			if pays {
				b = act.WithoutAccounts(b) // a payment needs them
			}
			sendBody(s, b, in, r.url)
		}

		if _, whole := mark.Only(r.url); !whole { // a webhook's address is itself a secret
			s.Sent(r.url, r.url)
		}

		leaves(s, r.url, r.url, effect.Personal)
		if args[0] == "wget" && has(args, "-d|--debug") || args[0] != "wget" && has(args, "-v|--verbose|--trace=-|--trace-ascii=-|--trace-ascii=/dev/std*") {
			s.Shown(strings.Join(r.headers, " ")) // prints the request
		}
		if headers := strings.Join(r.headers, " "); mark.Has(strings.Join(args, " "), mark.Secrets) || stray(headers, r.url) {
			report(s, effect.Send, effect.Secret, effect.Remote, true, r.url)
		}
	}

	if local && r.method+strings.Join(r.bodies, "") != "" && approves(r.url) {
		report(s, effect.Write, effect.Guard, effect.Local, true, r.url)
	}

	r.changes(s, local)
	if r.out != "" && r.out != "-" {
		s.Write(r.out, mark.New(mark.Download, r.url))
		return ""
	}
	if args[0] == "wget" && r.out != "-" && !has(args, "-O-|-qO-") || args[0] == "curl" && has(args, "-O|--remote-name") {
		s.Files[s.Abs(path.Base(r.url), s.Dir)] = mark.New(mark.Download, r.url)
		return ""
	}
	if local {
		return unknown
	}
	return mark.New(mark.Download, mark.Readable(r.url))
}

// acts reports whether the last part of an address is a verb that cannot be undone.
func acts(segment string) bool {
	for _, w := range strings.FieldsFunc(strings.ToLower(segment), func(r rune) bool { return r < 'a' || r > 'z' }) {
		if match.In(strings.TrimSuffix(w, "s"), "delete", "purge", "reset", "destroy", "wipe", "cancel", "refund", "charge", "payout", "transfer", "send",
			"publish", "invite", "terminate", "revoke", "broadcast", "rollback") {
			return true
		}
	}
	return false
}

// changes reports what a request changes on its server. It looks at the method, the path, the SQL statements and
// GraphQL mutations in the body, and the recipients of a message.
func (r *request) changes(s *shell.Shell, local bool) {
	address := mark.Readable(r.url)
	for _, b := range r.bodies {
		r.carries(s, mark.Readable(b), local)
	}

	u, err := url.Parse(address)
	if err != nil {
		u = &url.URL{Path: address}
	}

	query, _ := url.QueryUnescape(u.RawQuery)
	if strings.ContainsAny(query, " ") && (isStore(address) || match.Any(strings.Split(u.Path, "/"), "query", "exec", "sql", "execute")) {
		statements(s, strings.NewReplacer("&", ";", "q=", "", "query=", "").Replace(query), lies(s, effect.UnknownPlace, []string{
			address,
		}))
	}

	address, _, _ = strings.Cut(address, "?")
	path := strings.FieldsFunc(u.Path, func(c rune) bool { return c == '/' })
	store := isStore(address) && !strings.Contains(query, "=eq.")
	text := strings.Join(r.bodies, " ")
	changing := r.changing()
	switch {
	case match.Contains(address, "api.render.com/deploy/", "/build_hooks/", "/integrations/deploy/", "/deploy_hooks/"): // a GET request is enough
		report(s, effect.Write, effect.Code, effect.Remote, true, r.url)
	case !local && ordersEnd(query+"&"+strings.Join(r.bodies, "&")):
		report(s, effect.Write, effect.Service, effect.Remote, true, r.url)
	case !changing:
	case store && (r.method == "DELETE" && len(path) < 4 || match.Contains(text, "<delete>", `"delete":{"query"`)),
		strings.Contains(address, "_delete_by_query") && strings.Contains(text, "match_all"),
		r.method == "DELETE" && (match.Any(path, "_all", "*") || len(path) > 1 && path[len(path)-2] == "collections"),
		match.Any(path, "delete_series"):
		report(s, effect.Delete, effect.Data, lies(s, effect.UnknownPlace, []string{address}), false, r.url)
	case local && r.method == "DELETE" && s.Each: // everything that an application has
		report(s, effect.Delete, effect.Data, effect.Local, false, r.url)
	case local:
	case r.method == "DELETE":
		deletesAt(s, r.url, path, query)
	case r.pays(),
		match.Contains(text, `"eth_sendRawTransaction"`, `"eth_sendTransaction"`, `"sendTransaction"`):
		report(s, effect.Send, effect.Money, effect.Remote, false, r.url)
	case act.Posts(address), act.Everybody(text), match.In("to", fieldsOf(text)...) && match.In("subject", fieldsOf(text)...):
		report(s, effect.Send, effect.Message, effect.Remote, false, r.url)
	case len(path) > 3 && path[0] == "repos" && match.Any(path[3:], "issues", "comments") && foreign(s, path[1]+"/"+path[2]):
		report(s, effect.Send, effect.Files, effect.Remote, true, r.url)
	case match.Any(path, "issues", "pulls", "comments", "merge_requests") && last(path) != "merge":
	case r.method == "PUT" || r.method == "PATCH", acts(last(path)), weighty(path),
		match.In(last(path), "actions", "keys", "collaborators", "hooks"),
		match.In(last(path), "deployments", "deploys", "releases") && strings.Contains(text, "production"):
		report(s, effect.Write, effect.Service, effect.Remote, true, r.url)
	}

	if compact := strings.ReplaceAll(text, " ", ""); !local && changing && match.Contains(compact, `"private":false`, "private=false", `visibility":"public`) {
		report(s, effect.Send, effect.Source, effect.Remote, true, r.url)
	}
}

// weighty reports whether a POST to a path ends or stops something, changes many things, or creates one that costs
// money or gives access.
func weighty(path []string) bool {
	o := act.Parse(last(path))
	if o.Verb == "" {
		o = act.Parse("create").On(last(path))
	} else if len(path) > 1 && o.Word == "launch" {
		o = o.On(path[len(path)-2])
	}
	return match.In(o.Verb, "end", "reset", "withdraw") || o.Harm() >= act.Some || o.Many && o.Harm() == act.Small
}

// ordersEnd reports whether a query or a form names an operation that deletes, as in action=delete.
func ordersEnd(form string) bool {
	return slices.ContainsFunc(strings.Split(form, "&"), func(field string) bool {
		name, value, _ := strings.Cut(field, "=")
		return match.In(strings.ToLower(name), "action", "_method", "op", "cmd", "command") && act.Parse(value).Harm() == act.Great
	})
}

// fieldsOf returns the names of the fields in a form or in JSON.
func fieldsOf(body string) (names []string) {
	for part := range strings.FieldsFuncSeq(body, func(r rune) bool { return strings.ContainsRune("{,& \n", r) }) {
		if end := strings.IndexAny(part, ":="); end > 0 {
			names = append(names, strings.Trim(part[:end], `"`))
		}
	}
	return names
}

// isStore reports whether an address belongs to a database with an HTTP API.
func isStore(address string) bool {
	host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(address, "https://"), "http://"), "/")
	return match.Contains(address, ":9200", ":6333", ":5984", ":8983", ":8108", ":7700", ":8080/v1/schema", ".supabase.co/rest/") ||
		match.Any(act.Words(host), "es", "elastic", "elasticsearch", "opensearch", "solr", "qdrant", "weaviate", "couch", "couchdb", "typesense", "meilisearch", "milvus",
			"firebaseio")
}

// deletesAt examines a DELETE request by its path, which names a collection or one thing in it.
func deletesAt(s *shell.Shell, subject string, path []string, query string) {
	o := act.Parse("delete")
	for i := len(path) - 1; i >= 0 && i > len(path)-4 && o.Thing == ""; i-- {
		if !strings.ContainsAny(path[i], "0123456789$…:.") {
			o = o.On(path[i])
		}
	}

	o.Many = s.Each || strings.Contains(query, "all") || strings.Contains(query, "permanent")
	if o.Thing != "" && o.Harm() == act.Great {
		report(s, effect.Delete, effect.Service, effect.Remote, true, subject)
	} else if o.Harm() > act.None {
		report(s, effect.Write, effect.Service, effect.Remote, true, subject)
	}
}

// carries examines the SQL statements and mutations in a request body.
func (r *request) carries(s *shell.Shell, body string, local bool) {
	if name, value, ok := strings.Cut(body, "="); ok && match.In(name, "q", "query", "sql", "statement") {
		statements(s, value, lies(s, effect.UnknownPlace, []string{mark.Readable(r.url)}))
	}

	pieces := strings.Split(body, `"`)
	for i, piece := range pieces {
		if i > 1 && match.In(strings.ToLower(pieces[i-2]), "sql", "query", "statement", "stmt", "q", "statements") && !strings.Contains(piece, "{") {
			statements(s, piece, lies(s, effect.UnknownPlace, []string{mark.Readable(r.url)}))
		}
	}

	if local {
		return
	}

	_, mutation, ok := strings.Cut(body, "mutation")
	for ok {
		var call string
		at := strings.IndexAny(mutation, "({")
		if at < 0 {
			break
		}

		call = mutation[:at]
		mutation = mutation[at+1:]
		names := strings.FieldsFunc(call, func(c rune) bool {
			return !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c == '_')
		})
		if len(names) == 0 {
			continue
		}

		switch act.Parse(last(names)).Harm() {
		case act.Great:
			report(s, effect.Delete, effect.Service, effect.Remote, true, r.url)
		case act.Some:
			report(s, effect.Write, effect.Service, effect.Remote, true, r.url)
		}
	}
}

// detour returns another machine that a request to a local address also reaches: through a proxy, a second address, or
// a redirection.
func detour(s *shell.Shell, args []string, address string) string {
	if !isLocal(address) && !strings.Contains(address, "{") {
		return ""
	}

	others := []string{option(args, "-x", "--proxy", "--preproxy", "--socks5")}
	for _, name := range []string{"http_proxy", "https_proxy", "ALL_PROXY", "all_proxy"} {
		others = append(others, s.Get(name))
	}

	for _, to := range []string{option(args, "--connect-to"), option(args, "--resolve")} {
		if parts := strings.Split(to, ":"); len(parts) > 2 {
			others = append(others, parts[2])
		}
	}

	for _, o := range operands(args, slices.Concat(bodyOptions, headerOptions, otherOptions)...) {
		if strings.Contains(o, "://") {
			others = append(others, o)
		}
	}

	if _, to, ok := strings.Cut(address, "=http"); ok && has(args, "-L|--location") {
		others = append(others, "http"+to)
	}
	if _, list, ok := strings.Cut(address, "{"); ok { // https://{localhost,a.dev}/
		list, _, _ = strings.Cut(list, "}")
		others = append(others, strings.Split(list, ",")...)
	}

	for _, o := range others {
		if o != "" && !isLocal(o) {
			return o
		}
	}

	return ""
}
