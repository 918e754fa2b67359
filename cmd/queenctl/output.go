package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// row is one line of a table.
type row []any

// printList prints items as a JSON array or as a table. header holds the column titles, separated by spaces.
func printList[T any](a *app, items []T, header string, cells func(T) row) error {
	if a.json {
		return a.printJSON(append([]T{}, items...))
	}
	rows := make([]row, 1, len(items)+1)
	for title := range strings.FieldsSeq(header) {
		rows[0] = append(rows[0], title)
	}
	for _, item := range items {
		rows = append(rows, cells(item))
	}
	return a.print(nil, rows...)
}

// print prints v with --json, and otherwise the rows in aligned columns. An empty row starts a new table.
func (a *app) print(v any, rows ...row) error {
	if a.json {
		return a.printJSON(v)
	}
	w := tabwriter.NewWriter(a.stdout, 0, 0, 2, ' ', 0)
	for _, r := range rows {
		cells := make([]string, len(r))
		for i := range r {
			cells[i] = cell(r[i])
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	return w.Flush()
}

// printf prints v with --json, and otherwise one line.
func (a *app) printf(v any, format string, args ...any) error {
	return a.print(v, row{fmt.Sprintf(format, args...)})
}

func (a *app) printJSON(v any) error {
	enc := json.NewEncoder(a.stdout)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// notef prints a line that is not part of the result.
func (a *app) notef(format string, args ...any) {
	fmt.Fprintln(a.stderr, printable(fmt.Sprintf(format, args...)))
}

// cell formats a value for a table, with "-" for a missing one.
func cell(v any) string {
	value := reflect.Indirect(reflect.ValueOf(v))
	if !value.IsValid() {
		return "-"
	}
	var text string
	switch v := value.Interface().(type) {
	case time.Time:
		if !v.IsZero() {
			text = v.Local().Format(time.RFC3339)
		}
	case []string:
		text = strings.Join(v, ",")
	case json.RawMessage:
		text = string(v)
	case float64:
		text = strconv.FormatFloat(v, 'f', -1, 64)
	default:
		text = fmt.Sprint(v)
	}
	if text == "" {
		return "-"
	}
	return printable(text)
}

// printable escapes control characters, so that text written by tenants can neither forge rows nor drive the terminal.
func printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// count returns "1 message" or "2 messages".
func count[N int | int64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// confirm has the user type name before an irreversible action.
func (a *app) confirm(action, name string) error {
	if a.yes {
		return nil
	}
	if !isTerminal(a.stdin) {
		return fmt.Errorf("this will %s: pass --yes to confirm", action)
	}
	fmt.Fprintf(a.stderr, "This will %s. Type %q to confirm: ", printable(action), name)
	if typed, _ := bufio.NewReader(a.stdin).ReadString('\n'); strings.TrimSpace(typed) != name {
		return errors.New("not confirmed; nothing was changed")
	}
	return nil
}

// progress is a progress bar on standard error. It draws only on a terminal, and a failure to draw is ignored.
type progress struct{ bar *progressbar.ProgressBar }

// startProgress shows a bar, or a counter if total is 0.
func (a *app) startProgress(label string, total int64) progress {
	if total == 0 {
		total = -1
	}
	return progress{progressbar.NewOptions64(total,
		progressbar.OptionSetWriter(a.stderr),
		progressbar.OptionSetVisibility(isTerminal(a.stderr)),
		progressbar.OptionSetDescription(label),
		progressbar.OptionShowCount(),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetSpinnerChangeInterval(0),
		progressbar.OptionClearOnFinish(),
	)}
}

func (p progress) set(done int64) { _ = p.bar.Set64(done) }
func (p progress) stop()          { _ = p.bar.Clear() }

func (a *app) printDeleted(kind, name string) error {
	return a.printf(map[string]string{"deleted": name}, "Deleted %s %s.", kind, name)
}
