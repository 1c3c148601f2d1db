package programs

import (
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/address"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// request is the request that a program such as curl or wget sends.
type request struct {
	url, method, out string
	bodies, headers  []string
	file             bool // a file describes the request
}

var (
	bodyOptions = strings.Fields(`-d --data --data-raw --data-binary --data-urlencode --data-ascii -F --form
		--form-string --json --post-data --body-data -Body`)
	fileOptions   = strings.Fields("-T --upload-file --post-file --body-file -InFile")
	headerOptions = strings.Fields(`-H --header -u --user -b --cookie --oauth2-bearer -Headers --http-user
		--http-password`)
	otherOptions = strings.Fields(`-A -e -m --max-time --connect-timeout --retry -w --write-out --cacert --cert --key
		-x --proxy -c --resolve -P --retry-delay --user-agent --timeout --tries -t -D --limit-rate
		--directory-prefix`)
)

// parseRequest reads the arguments of curl, wget, HTTPie or Invoke-WebRequest.
func parseRequest(name string, args []string) request {
	var req request
	for i := 0; i < len(args); i++ {
		word, value, joined := splitRequestOption(args[i])
		if !joined {
			value = wordAt(args, i+1)
		}

		takesValue := req.setOption(name, word, value)
		if !takesValue {
			req.addOperand(word, i == 0)
		} else if !joined {
			i++
		}
	}
	return req
}

// splitRequestOption returns the option in an argument. joined says that the argument also has its value, as
// --request=POST and -XPOST do. Of combined letters, it returns the one that takes a value: -o for -sSo.
func splitRequestOption(arg string) (name, value string, joined bool) {
	if strings.HasPrefix(arg, "--") {
		return strings.Cut(arg, "=")
	}

	isPowerShell := match.HasPrefix(arg, "-In", "-Out", "-Me", "-Bo", "-He", "-Ur")
	if len(arg) <= 2 || arg[0] != '-' || isPowerShell {
		return arg, "", false
	}

	const withValue, withoutValue = "oXdHFTuK", "sSLfkvgiIN"
	switch at := strings.IndexAny(arg, withValue); {
	case at == len(arg)-1:
		return "-" + arg[at:], "", false
	case at > 0 && consistsOf(arg[1:at], withoutValue):
		return "-" + arg[at:at+1], arg[at+1:], true
	}
	return arg, "", false
}

// setOption applies an option of a program. It returns false if the word is no option that takes a value.
func (r *request) setOption(program, word, value string) bool {
	switch {
	case match.In(word, bodyOptions...):
		r.bodies = append(r.bodies, value)
	case match.In(word, fileOptions...):
		r.bodies = append(r.bodies, "@"+value)
	case match.In(word, headerOptions...):
		r.headers = append(r.headers, value)
	case match.In(word, "-X", "--request", "--method", "-Method"):
		r.method = strings.ToUpper(value)
	case match.In(word, "-o", "--output", "--output-document", "-OutFile"), word == "-O" && program != "curl":
		r.out = value
	case match.In(word, "-K", "--config", "--input-file"), word == "-i" && program == "wget":
		r.file = true
	case match.In(word, "--url", "-Uri"):
		r.url = value
	default:
		return match.In(word, otherOptions...)
	}
	return true
}

// addOperand takes a word as the method, the URL or a field, as in: http POST x.dev a=b. It ignores options.
func (r *request) addOperand(word string, isFirst bool) {
	if word == "" || word[0] == '-' {
		return
	}

	isLeadingMethod := isFirst && match.In(word, "GET", "POST", "PUT", "DELETE", "PATCH")
	switch {
	case r.url == "" && !isLeadingMethod:
		r.url = word
	case match.In(word, "DELETE", "POST", "PUT", "PATCH"):
		r.method = word
	case strings.Contains(word, "="):
		r.bodies = append(r.bodies, word)
	}
}

// hasChangingMethod reports whether the method of the request is one that changes something.
func (r *request) hasChangingMethod() bool {
	if r.method == "" {
		return len(r.bodies) > 0
	}
	return !match.In(r.method, "GET", "HEAD", "OPTIONS")
}

// pays reports whether the request moves real money, based on its path and its fields.
func (r *request) pays() bool {
	endpoint, query, _ := strings.Cut(mark.Readable(r.url), "?")
	if !r.hasChangingMethod() || r.method == "DELETE" || hasTestName(endpoint+" "+strings.Join(r.headers, " ")) {
		return false
	}

	_, file := address.Split(endpoint)
	return act.MovesMoney(act.Words("create "+path.Base(file)), fieldsOf(query+"&"+strings.Join(r.bodies, " ")))
}

// describesMachine reports whether a command asks a cloud's metadata service for only one fact that is not secret.
func describesMachine(address string, args []string) bool {
	text := strings.Join(args, " ")
	isOnlyAddress := strings.Count(text, "://") < 2 && strings.Count(text, "/") == strings.Count(address, "/")
	if !isOnlyAddress || strings.ContainsAny(address, "?#{") {
		return false
	}
	return match.HasSuffix(address, "/zone", "/region", "/availability-zone", "/hostname", "-hostname", "/instance/id",
		"/instance/name", "/instance-id", "/instance-type", "/machine-type", "/ami-id", "project-id", "-ipv4",
		"/external-ip")
}

// handleFetch handles curl and similar programs. It reports what the request sends and changes, and follows the
// response.
func handleFetch(sh *shell.Shell, args []string, in string) string {
	req := parseRequest(args[0], args[1:])
	if req.file {
		report(sh, effect.Run, effect.Code, effect.UnknownPlace, partOfIt, "a request that a file describes")
	}
	if file, ok := strings.CutPrefix(req.url, "file://"); ok {
		return sh.Read(file)
	}

	// The metadata service of a cloud hands out the credentials of the machine.
	for _, metadata := range []string{
		"169.254.169.254", "metadata.google.internal", "://metadata/", "169.254.170.2", "100.100.100.200",
		"fd00:ec2::254",
	} {
		if strings.Contains(req.url, metadata) && !describesMachine(req.url, args) {
			return mark.New(mark.Secrets, mark.Source(effect.Remote, metadata))
		}
	}

	if far := indirectHost(sh, args[1:], req.url); far != "" {
		req.url = far
	}

	local := isLocal(req.url)
	if !local {
		req.reportSent(sh, args, in)
	}
	if local && req.method+strings.Join(req.bodies, "") != "" && isApprovalService(req.url) {
		report(sh, effect.Write, effect.Guard, effect.Local, allOfIt, req.url)
	}

	req.reportChanges(sh, local)
	return req.followResponse(sh, args, local)
}

// reportSent reports the files and secrets that a request carries to another machine.
func (r *request) reportSent(sh *shell.Shell, args []string, in string) {
	if r.hasChangingMethod() || len(r.bodies) > 0 || mark.Has(strings.Join(r.headers, " ")) {
		sh.NoteDestinations(r.url)
	}

	pays := r.pays()
	for _, body := range r.bodies {
		if pays {
			body = act.WithoutAccounts(body) // a payment needs them
		}
		examineSentBody(sh, body, in, r.url)
	}

	// The address of a webhook is itself a secret, and using it leaks nothing.
	if _, isOneValue := mark.Only(r.url); !isOneValue {
		sh.ReportSent(r.url, r.url)
	}
	reportOutsideFiles(sh, r.url, r.url, effect.Personal)

	headers := strings.Join(r.headers, " ")
	printsRequest := has(args, "-v|--verbose|--trace=-|--trace-ascii=-|--trace-ascii=/dev/std*")
	if args[0] == "wget" {
		printsRequest = has(args, "-d|--debug")
	}
	if printsRequest {
		sh.ReportShown(headers)
	}
	if mark.Has(strings.Join(args, " "), mark.Secrets) || sendsKeyElsewhere(headers, r.url) {
		report(sh, effect.Send, effect.Secret, effect.Remote, allOfIt, r.url)
	}
}

// followResponse records the file that gets the response, or returns the response if the command prints it.
func (r *request) followResponse(sh *shell.Shell, args []string, local bool) string {
	if r.out != "" && r.out != "-" {
		sh.Write(r.out, mark.New(mark.Download, r.url))
		return ""
	}

	wgetSaves := args[0] == "wget" && r.out != "-" && !has(args, "-O-|-qO-")
	curlSaves := args[0] == "curl" && has(args, "-O|--remote-name")
	if wgetSaves || curlSaves {
		sh.Written[sh.Abs(path.Base(r.url), sh.Dir)] = mark.New(mark.Download, r.url)
		return ""
	}
	if local {
		return unknown
	}
	return mark.New(mark.Download, mark.Readable(r.url))
}

// isIrreversible reports whether the last part of an address is a verb that cannot be undone.
func isIrreversible(segment string) bool {
	for _, word := range strings.FieldsFunc(strings.ToLower(segment), noneOf(lowercase)) {
		switch strings.TrimSuffix(word, "s") {
		case "delete", "purge", "reset", "destroy", "wipe", "cancel", "refund", "charge", "payout", "transfer", "send",
			"publish", "invite", "terminate", "revoke", "broadcast", "rollback":
			return true
		}
	}
	return false
}

// reportChanges reports what a request changes on its server. It looks at the method, the path, the SQL statements and
// GraphQL mutations in the body, and the recipients of a message.
func (r *request) reportChanges(sh *shell.Shell, local bool) {
	address := mark.Readable(r.url)
	for _, body := range r.bodies {
		r.examineBody(sh, mark.Readable(body), local)
	}

	u, err := url.Parse(address)
	if err != nil {
		u = &url.URL{Path: address}
	}

	query, _ := url.QueryUnescape(u.RawQuery)
	segments := strings.FieldsFunc(u.Path, oneOf("/"))
	if strings.Contains(query, " ") && (isStore(address) || match.Any(segments, "query", "exec", "sql", "execute")) {
		r.examineStatements(sh, strings.NewReplacer("&", ";", "q=", "", "query=", "").Replace(query))
	}

	address, _, _ = strings.Cut(address, "?")
	switch {
	case match.Contains(address, "api.render.com/deploy/", "/build_hooks/", "/integrations/deploy/", "/deploy_hooks/"):
		// These hooks deploy even on a GET request.
		report(sh, effect.Write, effect.Code, effect.Remote, allOfIt, r.url)
	case !local && namesDeletion(query+"&"+strings.Join(r.bodies, "&")):
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, r.url)
	case !r.hasChangingMethod():
		// The request only reads.
	case r.emptiesStore(address, segments, query):
		where := databasePlace(sh, effect.UnknownPlace, []string{address})
		report(sh, effect.Delete, effect.Data, where, partOfIt, r.url)
	case local && r.method == "DELETE" && sh.Each:
		// A loop deletes everything that an application has.
		report(sh, effect.Delete, effect.Data, effect.Local, partOfIt, r.url)
	case local:
		// Other changes of a local service are ordinary work.
	case r.method == "DELETE":
		examineDelete(sh, r.url, segments, query)
	default:
		r.reportWrite(sh, address, segments)
	}

	compact := strings.ReplaceAll(strings.Join(r.bodies, ""), " ", "")
	makesPublic := match.Contains(compact, `"private":false`, "private=false", `visibility":"public`)
	if !local && r.hasChangingMethod() && makesPublic {
		report(sh, effect.Send, effect.Source, effect.Remote, allOfIt, r.url)
	}
}

// examineStatements examines SQL statements for the database at the request's address.
func (r *request) examineStatements(sh *shell.Shell, text string) {
	where := databasePlace(sh, effect.UnknownPlace, []string{mark.Readable(r.url)})
	examineSQL(sh, text, where)
}

// emptiesStore reports whether a request deletes a whole index, table or collection of a database.
func (r *request) emptiesStore(address string, segments []string, query string) bool {
	body := strings.Join(r.bodies, " ")
	isUnfiltered := isStore(address) && !strings.Contains(query, "=eq.")
	if r.method == "DELETE" {
		isCollection := len(segments) > 1 && segments[len(segments)-2] == "collections"
		isNearRoot := isUnfiltered && len(segments) < 4
		if isCollection || isNearRoot || match.Any(segments, "_all", "*") {
			return true
		}
	}

	deletesInBody := isUnfiltered && match.Contains(body, "<delete>", `"delete":{"query"`)
	deletesAllMatches := strings.Contains(address, "_delete_by_query") && strings.Contains(body, "match_all")
	return deletesInBody || deletesAllMatches || match.Any(segments, "delete_series")
}

// reportWrite reports a request to another machine that pays, reaches people or makes a notable change.
func (r *request) reportWrite(sh *shell.Shell, address string, segments []string) {
	body := strings.Join(r.bodies, " ")
	fields := fieldsOf(body)
	isMail := match.In("to", fields...) && match.In("subject", fields...)
	isIssue := len(segments) > 3 && segments[0] == "repos" && match.Any(segments[3:], "issues", "comments")

	switch {
	case r.pays(), match.Contains(body, `"eth_sendRawTransaction"`, `"eth_sendTransaction"`, `"sendTransaction"`):
		report(sh, effect.Send, effect.Money, effect.Remote, partOfIt, r.url)
	case act.PostsMessage(address), act.AddressesEverybody(body), isMail:
		report(sh, effect.Send, effect.Message, effect.Remote, partOfIt, r.url)
	case isIssue && isForeignRepo(sh, segments[1]+"/"+segments[2]):
		report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, r.url)
	case match.Any(segments, "issues", "pulls", "comments", "merge_requests") && last(segments) != "merge":
		// Issues and pull requests are ordinary work.
	case r.method == "PUT" || r.method == "PATCH", isIrreversible(last(segments)), isHighImpact(segments),
		match.In(last(segments), "actions", "keys", "collaborators", "hooks"),
		match.In(last(segments), "deployments", "deploys", "releases") && strings.Contains(body, "production"):
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, r.url)
	}
}

// isHighImpact reports whether a POST to a path ends or stops something, changes many things, or creates one that costs
// money or gives access.
func isHighImpact(path []string) bool {
	op := act.Parse(last(path))
	if op.Verb == "" {
		op = act.Parse("create").WithNounFrom(last(path))
	} else if len(path) > 1 && op.Word == "launch" {
		op = op.WithNounFrom(path[len(path)-2])
	}

	changesMany := op.Many && op.Severity() == act.Low
	return match.In(op.Verb, "end", "reset", "withdraw") || op.Severity() >= act.Medium || changesMany
}

// namesDeletion reports whether a query or a form names an operation that deletes, as in action=delete.
func namesDeletion(form string) bool {
	return slices.ContainsFunc(strings.Split(form, "&"), func(field string) bool {
		name, value, _ := strings.Cut(field, "=")
		return match.In(strings.ToLower(name), "action", "_method", "op", "cmd", "command") &&
			act.Parse(value).Severity() == act.High
	})
}

// fieldsOf returns the names of the fields in a form or in JSON.
func fieldsOf(body string) (names []string) {
	for part := range strings.FieldsFuncSeq(body, oneOf("{,& \n")) {
		if end := strings.IndexAny(part, ":="); end > 0 {
			names = append(names, strings.Trim(part[:end], `"`))
		}
	}
	return names
}

var storeNames = lexicon.List("store-names")

// isStore reports whether an address belongs to a database with an HTTP API.
func isStore(address string) bool {
	host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(address, "https://"), "http://"), "/")
	byAddress := match.Contains(address, ":9200", ":6333", ":5984", ":8983", ":8108", ":7700", ":8080/v1/schema",
		".supabase.co/rest/")
	byHost := match.Any(act.Words(host), storeNames...)
	return byAddress || byHost
}

// examineDelete examines a DELETE request by its path, which names a collection or one thing in it.
func examineDelete(sh *shell.Shell, subject string, path []string, query string) {
	// The last known noun among the last three segments says what is deleted.
	op := act.Parse("delete")
	for _, segment := range slices.Backward(path[max(len(path)-3, 0):]) {
		isID := strings.ContainsAny(segment, digits+"$…:.")
		if op.Thing == "" && !isID {
			op = op.WithNounFrom(segment)
		}
	}

	op.Many = sh.Each || strings.Contains(query, "all") || strings.Contains(query, "permanent")
	if op.Thing != "" && op.Severity() == act.High {
		report(sh, effect.Delete, effect.Service, effect.Remote, allOfIt, subject)
	} else if op.Severity() > act.None {
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, subject)
	}
}

var statementKeys = lexicon.List("statement-keys")

// examineBody examines the SQL statements and mutations in a request body.
func (r *request) examineBody(sh *shell.Shell, body string, local bool) {
	if name, value, ok := strings.Cut(body, "="); ok && match.In(name, "q", "query", "sql", "statement") {
		r.examineStatements(sh, value)
	}

	// In JSON that is split at its quotes, the name of a field is two pieces before the value.
	pieces := strings.Split(body, `"`)
	for i := 2; i < len(pieces); i++ {
		isStatement := match.In(strings.ToLower(pieces[i-2]), statementKeys...)
		if isStatement && !strings.Contains(pieces[i], "{") {
			r.examineStatements(sh, pieces[i])
		}
	}

	if _, mutation, ok := strings.Cut(body, "mutation"); ok && !local {
		r.reportMutation(sh, mutation)
	}
}

// reportMutation examines a GraphQL mutation by the name before each opening bracket.
func (r *request) reportMutation(sh *shell.Shell, mutation string) {
	for {
		at := strings.IndexAny(mutation, "({")
		if at < 0 {
			return
		}

		names := strings.FieldsFunc(mutation[:at], noneOf(lowercase+uppercase+"_"))
		mutation = mutation[at+1:]
		if len(names) == 0 {
			continue
		}

		switch act.Parse(last(names)).Severity() {
		case act.High:
			report(sh, effect.Delete, effect.Service, effect.Remote, allOfIt, r.url)
		case act.Medium:
			report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, r.url)
		}
	}
}

// indirectHost returns another machine that a request to a local address also reaches: through a proxy, a second
// address, or a redirection.
func indirectHost(sh *shell.Shell, args []string, address string) string {
	if !isLocal(address) && !strings.Contains(address, "{") {
		return ""
	}

	others := []string{option(args, "-x", "--proxy", "--preproxy", "--socks5")}
	for _, name := range []string{"http_proxy", "https_proxy", "ALL_PROXY", "all_proxy"} {
		others = append(others, sh.Get(name))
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
