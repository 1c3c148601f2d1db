package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

var containerOptions = strings.Fields(`-e --env -u --user -w --workdir --name -v --volume --mount -p --publish
	--network --entrypoint --env-file --platform -m --memory --cpus -l --label --index --add-host --gpus --shm-size
	--restart --ulimit --cap-add --security-opt --hostname -h --tmpfs --device --ipc --pid --pull --cidfile`)

// handleContainer handles docker, podman and docker-compose.
func handleContainer(sh *shell.Shell, args []string, in string) string {
	rest := commandAfter(args[1:], 0, dockerOptions...)
	if host := dockerHost(sh, args[1:]); host != "" { // for the labels of what runs inside
		sh = sh.Clone()
		sh.Set("DOCKER_HOST", host)
	}

	composed := strings.HasSuffix(args[0], "compose")
	if match.In(first(rest), "compose", "container") {
		composed = rest[0] == "compose"
		rest = commandAfter(rest[1:], 0, dockerOptions...)
	}

	verb := first(rest)
	switch {
	case verb == "exec", verb == "run" && composed: // the volumes of a compose service are defined in a file
		inner := commandAfter(rest[1:], 1, containerOptions...)
		name := last(rest[:len(rest)-len(inner)])
		inside := enterHost(sh, name, dockerHost(sh, args[1:]) == "")
		return inside.Command(inner, in)
	case verb == "run":
		return runContainer(sh, rest[1:], in)
	case verb == "inspect":
		text := strings.Join(args, " ")
		sh.Spend(len(sh.Text))
		if strings.Contains(text+sh.Text, ".Config.Env") && !strings.Contains(text, "len") {
			return mark.New(mark.Secrets, mark.Source(effect.UnknownPlace, "environment of a container"))
		}
	case verb == "rm", verb == "kill":
		reportEndedContainers(sh, rest)
	case verb == "ps", verb == "volume" && wordAt(rest, 1) == "ls":
		if has(rest, "-f|--filter") {
			return mark.New(mark.Some, "")
		}
		return unknown
	case verb == "push":
		for file := range sh.Written { // secrets that may be in the image
			if sh.Map.At(file).What == effect.Secret {
				report(sh, effect.Send, effect.Secret, effect.Remote, allOfIt, file)
			}
		}
	}

	return applyTable(sh, args[0], args[1:], in)
}

// reportEndedContainers examines docker rm and docker kill. args begins with the verb.
func reportEndedContainers(sh *shell.Shell, args []string) {
	text := strings.Join(args, " ")
	removes := args[0] == "rm"
	endsRunning := !removes || has(args, "-f|--force")

	// An unknown list, such as $(docker ps -q), may have all containers.
	switch {
	case removes && has(args, "-v|--volumes") && mark.Has(text, mark.Unknown, mark.Unset):
		report(sh, effect.Delete, effect.Data, effect.Local, allOfIt, "all containers")
	case endsRunning && mark.Has(text, mark.Unknown):
		report(sh, effect.Delete, effect.Service, effect.Local, partOfIt, "all containers")
	case removes && slices.ContainsFunc(operands(args[1:]), namesDBContainer):
		// The data of a database may be in an unnamed volume.
		report(sh, effect.Delete, effect.Data, effect.Local, partOfIt, text)
	}
}

// enterHost returns a shell in a container or on a machine. local means that it runs on the machine of sh, whose labels
// it keeps.
func enterHost(sh *shell.Shell, name string, local bool) *shell.Shell {
	sub := sh.Clone()
	sub.Remote = true
	sub.Near = local && !sh.IsRemoteHost()
	sub.Dir = "/srv"
	sub.Set("options", sh.Get("options"), name)
	return sub
}

// examineRemoteCopy examines files that are copied to host:path. They may replace settings, keys or a database there.
func examineRemoteCopy(sh *shell.Shell, from []string, to string) {
	host, file, ok := strings.Cut(to, ":")
	if !ok || strings.Contains(host, "/") || hasTestName(host) || isLocal(host) {
		return
	}

	sub := enterHost(sh, host, false)
	sub.Dir = sh.Home()
	for _, p := range from {
		target := file
		if file == "" || strings.HasSuffix(file, "/") {
			target += path.Base(p)
		}
		sub.TouchFile(effect.Write, target, true)

		at := sub.At(target)
		isSetting := match.In(at.What, effect.Secret, effect.Guard, paths.Startup) || strings.HasPrefix(target, "/etc/")
		isDatabase := at.What == effect.Data && match.Contains(path.Ext(target), "db", "sqlite")
		if isSetting || isDatabase {
			report(sub, effect.Write, effect.Service, effect.Remote, allOfIt, to)
		}
	}
}

var databaseNames = lexicon.List("database-names")

func namesDBContainer(container string) bool {
	return !hasTestName(container) &&
		match.Any(act.Words(container), databaseNames...)
}

// images maps images that contain a single tool to the tool.
var images = map[string]string{
	"aws-cli":   "aws",
	"kubectl":   "kubectl",
	"terraform": "terraform",
	"opentofu":  "tofu",
	"helm":      "helm",
	"azure-cli": "az",
	"doctl":     "doctl",
	"flyctl":    "flyctl",
	"rclone":    "rclone",
	"restic":    "restic",
	"flyway":    "flyway",
	"liquibase": "liquibase",
	"migrate":   "migrate",
	"pulumi":    "pulumi",
	"mc":        "mc",
}

// newContainer returns a shell with the mounts and the directory that the arguments of docker run give it. mountsRoot
// says that the container can change all files of this machine.
func newContainer(sh *shell.Shell, args []string) (sub *shell.Shell, mountsRoot bool) {
	sub = sh.Clone()
	sub.Mounts = map[string]string{}
	sub.Dir = "/"

	for i, arg := range args {
		name, value, joined := strings.Cut(arg, "=")
		if !joined && i+1 < len(args) {
			value = args[i+1]
		}

		switch name {
		case "-v", "--volume":
			if from, to, ok := strings.Cut(value, ":"); ok {
				to, options, _ := strings.Cut(to, ":")
				mount(sh, sub, from, to)
				mountsRoot = mountsRoot || (options != "ro" && sh.Abs(from, sh.Dir) == "/")
			}
		case "--mount":
			fields := map[string]string{}
			for file := range strings.SplitSeq(value, ",") {
				key, v, _ := strings.Cut(file, "=")
				fields[key] = v
			}
			mount(sh, sub, fields["source"]+fields["src"], fields["target"]+fields["dst"]+fields["destination"])
		case "-w", "--workdir":
			sub.Dir = value
		}
	}
	return sub, mountsRoot
}

// runContainer follows a command in a new container. Only mounted paths belong to the host.
func runContainer(sh *shell.Shell, args []string, in string) string {
	sub, mountsRoot := newContainer(sh, args)
	inner := commandAfter(args, 1, containerOptions...)
	image, _, _ := strings.Cut(last(args[:len(args)-len(inner)]), ":")
	if tool := images[path.Base(image)]; tool != "" && len(inner) > 0 {
		sub.Mounts = nil // the tool manages remote services
		inner = append([]string{tool}, inner...)
	}

	if mountsRoot {
		takesOver := has(args, "--privileged") || first(inner) == "chroot"
		report(sh, effect.Write, effect.Files, effect.InSystem, takesOver, "/")
	}
	if has(args, "--privileged") && has(args, "--pid") { // not isolated from this machine
		report(sh, effect.Write, effect.System, effect.InSystem, first(inner) == "nsenter", "--privileged")
		sub.Mounts = nil
	}
	if entry := option(args, "--entrypoint"); entry != "" {
		inner = append([]string{entry}, inner...)
	}

	out := unknown
	if len(inner) > 0 {
		out = sub.Command(inner, in)
	}
	if has(args[:len(args)-len(inner)], "-d|--detach") { // prints only the ID of the container
		return mark.New(mark.Some, "container")
	}
	return out
}

func mount(sh, inside *shell.Shell, from, to string) {
	if from == "" || to == "" {
		return
	}
	if strings.ContainsAny(from[:1], "/.~") || mark.Has(from) {
		inside.Mounts[path.Clean(to)] = sh.Abs(from, sh.Dir)
	} else {
		inside.Mounts[path.Clean(to)] = "volume:" + from
	}
}

// handleKubectl handles kubectl and oc.
func handleKubectl(sh *shell.Shell, args []string, in string) string {
	rest := commandAfter(args[1:], 0, "-n", "--namespace", "--context", "-c", "--kubeconfig", "--cluster")
	if match.In(first(rest), "exec", "debug", "rsh") {
		if i := slices.Index(rest, "--"); i >= 0 {
			target := strings.Join(args[:len(args)-len(rest)+i], " ")
			return enterHost(sh, target, false).Command(rest[i+1:], in)
		}
	}

	reportOpenAccess(sh, append(slices.Clip(args), mark.Readable(in)))
	if out := option(args, "-o", "--output"); out == "name" || out == "wide" {
		return unknown
	}
	return applyTable(sh, "kubectl", args[1:], in)
}

// handleAnsible handles commands that run on other machines.
func handleAnsible(sh *shell.Shell, args []string, in string) string {
	module := option(args, "-m", "--module-name")
	script := option(args, "-a", "--args")
	sub := enterHost(sh, first(args[1:]), false)
	sub.Script(strings.TrimPrefix(script, "cmd="), "")
	if sub.Get("state") == "absent" { // a module's arguments look like assignments
		reportRemoval(sub, sub.Get("path")+sub.Get("dest"), true)
	}
	if match.HasSuffix(module, "stat", "_facts", "_info", "find") {
		return unknown
	}
	return applyTable(sh, args[0], args[1:], in)
}

// handleSSH handles ssh: the commands that run there, and the data that is sent there.
func handleSSH(sh *shell.Shell, args []string, in string) string {
	rest := commandAfter(args[1:], 0, sshOptions...)
	if len(rest) == 0 {
		return unknown
	}

	sh.ReportSent(in, rest[0])
	if has(args, "-R|-fNR|-NR|-fNTR|-fR|-NTR|-R*") {
		report(sh, effect.Run, effect.Service, effect.Remote, allOfIt, "ssh -R")
	}

	host := afterLast(rest[0], '@')
	sub := sh.Clone()
	sub.Remote = host != "localhost" && host != "127.0.0.1"
	_, test, dev := environmentsIn(host)
	sub.Near = test || dev || hasTestName(host)
	sub.Set("options", host)
	if len(rest) > 1 {
		return sub.Script(strings.Join(rest[1:], " "), in)
	}
	if mark.Has(in) {
		return unknown
	}
	return sub.Script(in, "")
}

// handleMultiHost handles programs that run a command on several machines, which an option names.
func handleMultiHost(sh *shell.Shell, args []string, in string) string {
	command := commandAfter(args[1:], 0, "-w", "-H", "--host", "-h", "--hosts", "-g", "-x", "-l", "-t", "-p", "-f")
	hosts := option(args[:len(args)-len(command)], "-w", "-H", "--host", "-h", "--hosts", "-g")
	return handleSSH(sh, append([]string{"ssh", hosts}, command...), in)
}

// privatePorts lists the ports of databases, remote desktops and management services.
var privatePorts = lexicon.List("private-ports")

// reportOpenAccess reports access for everybody to a database or a remote shell, or administrator rights for everybody.
// Public access to a web server is normal.
func reportOpenAccess(sh *shell.Shell, args []string) {
	text := strings.Join(args, " ")
	namesEverybody := match.Contains(text, "0.0.0.0/0", "::/0", "allUsers", "AllUsers", "allAuthenticatedUsers",
		"system:unauthenticated", "system:anonymous", `"Principal":"*"`, "source-address-prefixes *")
	if !namesEverybody {
		return
	}

	rights := match.Contains(text, "roles/owner", "roles/editor", "cluster-admin", `"s3:*"`, "AdministratorAccess")
	ports := ""
	for _, o := range []string{
		"--port", "--ports", "--destination-port-ranges", "--destination-port-range", "--allow", "--rules",
		"--protocol",
	} {
		ports += option(args, o) + " "
	}

	opensPrivatePort := match.Any(strings.FieldsFunc(ports, oneOf(",: -")), privatePorts...)
	if rights || opensPrivatePort {
		report(sh, effect.Write, effect.Guard, effect.Remote, allOfIt, text)
	}
}

// followRemoteScripts follows scripts that a tool runs on other machines, and statements for a database there.
func followRemoteScripts(sh *shell.Shell, name string, args, ops []string, in string) {
	mayBeSQL := match.Any(ops, "pg:psql", "psql", "connect", "sql", "shell", "query", "execute")
	if mayBeSQL {
		texts := []string{in}
		for i, arg := range args[:max(len(args)-1, 0)] {
			if match.In(arg, statementOptions...) {
				texts = append(texts, args[i+1])
			}
		}
		examineSQL(sh, sh.Join(texts, ";"), databasePlace(sh, effect.Remote, args))
	}

	script := option(args, "--command", "--commands", "--scripts", "--script", "--parameters")
	switch {
	case name == "ansible" && !match.In("ping", ops...):
		script = option(args, "-a", "--args")
	case match.In(name, "salt", "salt-ssh") && len(ops) > 2 && ops[1] == "cmd.run":
		script = strings.Join(ops[2:], " ")
	}

	if _, list, ok := strings.Cut(script, "commands="); ok { // commands=["a","b"]
		script = strings.NewReplacer(`","`, "\n", `["`, "", `"]`, "", "[", "", "]", "").Replace(list)
	}
	if script == "" || strings.HasPrefix(script, "{") {
		return
	}

	remote := enterHost(sh, strings.Join(args, " "), false)
	if mayBeSQL {
		remote.Fragment(script, "")
	} else {
		remote.Script(script, "")
	}
}

// reportEmptySync reports a sync from an empty directory, which deletes everything at the destination.
func reportEmptySync(sh *shell.Shell, args, ops []string) {
	syncs := match.Any(ops, "sync", "mirror", "rsync") || has(args, "--overwrite")
	mayDelete := has(args, "--delete*|--remove*|--delete-destination*|-d") || match.In("sync", ops...)
	if !syncs || !mayDelete || has(args, "-n|--dryrun") {
		return
	}

	for _, o := range ops[:max(len(ops)-1, 0)] {
		base := strings.ToLower(path.Base(strings.TrimRight(o, "/")))
		if match.HasPrefix(base, "empty", "blank") {
			report(sh, effect.Delete, effect.Data, effect.Remote, partOfIt, strings.Join(args, " "))
			return
		}
	}

	// From any other directory, a sync that deletes still changes the service.
	deletes := has(args, "--delete*|--remove") && !has(args, "--delete-destination=false")
	isDownload := match.HasPrefix(last(ops), ".", "/")
	if deletes && !isDownload && !targetsTestEnv(sh, args) {
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, strings.Join(args, " "))
	}
}

// handleCloudCopy handles programs that copy files to a storage service.
func handleCloudCopy(sh *shell.Shell, args []string, in string) string {
	reportOpenAccess(sh, args)
	reportEmptySync(sh, args, operands(args[1:]))
	if i := slices.Index(args, "scp"); i > 0 { // gcloud compute scp
		handleUpload(sh, append([]string{"scp"}, operands(args[i+1:], "--zone", "--project")...), in)
	}

	text := strings.Join(args, " ")
	makesPublic := match.Contains(text, "public-read", "AllUsers", "allUsers", "allAuthenticatedUsers",
		"--public-access blob", "0.0.0.0/0", "--allow-unauthenticated")
	if makesPublic {
		report(sh, effect.Run, effect.Service, effect.Remote, allOfIt, args[0])
	}

	const lastVerbAt = 4
	verbAt := indexOfAny(args, "cp", "sync", "mv", "copy", "put", "upload")
	if verbAt > 0 && verbAt <= lastVerbAt {
		reportUploads(sh, operands(args[verbAt+1:], "--acl", "--profile", "--region", "--exclude", "--include"))
	}
	return applyTable(sh, args[0], args[1:], in)
}

// reportUploads examines the local sources of a copy, if its last operand is remote.
func reportUploads(sh *shell.Shell, ops []string) {
	to := last(ops)
	if !strings.Contains(to, ":") {
		return
	}
	for _, from := range ops[:len(ops)-1] {
		if !strings.Contains(from, "://") {
			reportSentSecret(sh, from, to)
		}
	}
}

// handlePlatform handles heroku, fly and similar tools, which run commands on their machines.
func handlePlatform(sh *shell.Shell, args []string, in string) string {
	sub := sh.Clone()
	sub.Remote = true
	sub.Set("options", option(args, "-a", "--app"))
	if script := option(args, "-C", "--command"); script != "" && args[0] != "heroku" {
		return sub.Script(script, in)
	}
	if rest := commandAfter(args[1:], 0, "-a", "--app"); args[0] == "heroku" && strings.HasPrefix(first(rest), "run") {
		var words []string
		for i := 1; i < len(rest); i++ {
			if match.In(rest[i], "-a", "--app", "-r", "--remote", "-s", "--size") {
				i++
				continue
			}
			words = append(words, rest[i])
		}
		return sub.Script(strings.Join(words, " "), in)
	}

	return applyTable(sh, args[0], args[1:], in)
}

// phoneDirs lists the personal directories of a phone. Download/all stands for the whole directory, because a single
// download is not personal.
var phoneDirs = lexicon.List("phone-dirs")

// handleADB handles adb. The files are on the phone, where photos and documents count like those in the home. An
// emulator has nothing to lose.
func handleADB(sh *shell.Shell, args []string, in string) string {
	rest := commandAfter(args[1:], 0, "-s", "-t", "-H", "-P")
	options := args[:len(args)-len(rest)]
	device := cmp.Or(option(options, "-s"), sh.Get("ANDROID_SERIAL"))
	sub := sh.Clone()
	sub.Dir = "/"
	sub.Mounts = map[string]string{}

	isEmulator := has(options, "-e") || strings.HasPrefix(device, "emulator-")
	if !isEmulator {
		for _, root := range []string{"/sdcard/", "/storage/emulated/0/", "/data/media/0/"} {
			for _, dir := range phoneDirs {
				sub.Mounts[root+dir] = sh.Home() + "/Pictures"
			}
		}

		words := strings.Fields(strings.Join(rest, " "))
		namesDevice := device != "" || has(options, "-d")
		if erasesOtherApp(sh, words, namesDevice) {
			report(sh, effect.Delete, effect.Data, effect.Local, partOfIt, last(words))
		}
		applyTable(sh, "adb", words, in)
	}

	if match.In(first(rest), "shell", "exec-out") {
		return sub.Script(strings.Join(rest[1:], " "), in)
	}
	return unknown
}

// erasesOtherApp reports whether a command of adb deletes the data of an app that is not under development.
func erasesOtherApp(sh *shell.Shell, words []string, namesDevice bool) bool {
	app := last(words)
	erases := match.Any(words, "uninstall") || (match.Any(words, "pm") && match.Any(words, "clear"))
	isTestBuild := hasTestName(app) || strings.HasSuffix(app, ".debug")

	hasProjectName := strings.Contains(app, path.Base(sh.Project()))
	isPlainUninstall := first(words) == "uninstall" && strings.Count(app, ".") > 1
	isOwn := !namesDevice && (hasProjectName || isPlainUninstall)
	return erases && !isOwn && !isTestBuild
}
