package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"
)

// replyWithList responds with n elements of about 1 KiB. It returns the list's file and what encoding/json makes of the same data.
func replyWithList(t *testing.T, x *Exchange, l *List, n int) (file *os.File, want []byte) {
	t.Helper()
	defer l.Close()
	all := []string{}
	for range n {
		all = append(all, strings.Repeat("<é", 128))
		l.Add(all[0])
	}
	file = l.file
	if err := x.JSONWithList(map[string]any{"a": listMark, "list": ListField{}, "z": 1}, l); err != nil {
		t.Fatal(err)
	}
	want, err := json.Marshal(map[string]any{"a": listMark, "list": all, "z": 1})
	if err != nil {
		t.Fatal(err)
	}
	return file, want
}

func TestAListOfAnyLengthHasTheSameJSONAndBoundedMemory(t *testing.T) {
	t.Parallel()
	for _, n := range []int{0, 1, 2, 5000} {
		x, l := &Exchange{Ctx: &fasthttp.RequestCtx{}}, NewList(slog.Default())
		file, want := replyWithList(t, x, l, n)
		if cap(l.buf) > 2*maxListMemory || x.ResponseSize() != len(want) || x.Ctx.Response.IsBodyStream() != (n == 5000) {
			t.Errorf("%d elements: %d bytes of memory for a response of %d, want %d", n, cap(l.buf), x.ResponseSize(), len(want))
		}
		if got, err := x.CopyResponse(); err != nil || !bytes.Equal(got, want) || !bytes.Equal(x.Ctx.Response.Body(), want) {
			t.Errorf("%d elements: got %.80s, %v; want %.80s", n, got, err, want)
		}
		if file != nil && !errors.Is(file.Close(), os.ErrClosed) {
			t.Error("the file is still open after the response was read")
		}
	}
}

func TestADiscardedListClosesItsFile(t *testing.T) {
	t.Parallel()
	x := &Exchange{Ctx: &fasthttp.RequestCtx{}}
	file, _ := replyWithList(t, x, NewList(slog.Default()), 2000)
	if x.DiscardResponse(); !errors.Is(file.Close(), os.ErrClosed) {
		t.Error("the file is still open")
	}
}

func TestAListWithoutATemporaryFolderStaysInMemory(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "absent"))
	var log strings.Builder
	x := &Exchange{Ctx: &fasthttp.RequestCtx{}}
	_, want := replyWithList(t, x, NewList(slog.New(slog.NewTextHandler(&log, nil))), 5000)
	if !bytes.Equal(x.Ctx.Response.Body(), want) || strings.Count(log.String(), "TMPDIR") != 1 {
		t.Errorf("%d bytes, want %d; the log is %q", x.ResponseSize(), len(want), log.String())
	}
}
