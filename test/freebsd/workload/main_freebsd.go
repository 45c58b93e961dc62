// Command workload is what the tests run in their jails.
//
//	workload serve TEXT   answer HTTP requests on port 80 with TEXT, the host name and the client's address
//	workload busy         the same; after a request for /burn, it uses all CPU time that it gets
//	workload share        the same, once seven processes have read one shared segment, as in PostgreSQL
//	workload rows TEXT    like serve; a request for /row/N stores that row in /data/rows, and /rows lists them
//	workload crash TEXT   like serve, but exit with status 1 after eight seconds
//	workload sysv         create a segment of System V shared memory
//	workload get URL      print the answer of an HTTP or HTTPS server
//	workload watch URL    request it twice a second, and print each answer or error
package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"
)

const (
	segmentSize = 64 << 20
	readers     = 7
	pageSize    = 4096

	rowFile = "/data/rows"
)

func main() {
	switch os.Args[1] {
	case "serve":
		serve(os.Args[2])
	case "crash":
		// timeout(1) can leave a process stopped for seconds, with its port open.
		time.AfterFunc(8*time.Second, func() { os.Exit(1) })
		serve(os.Args[2])
	case "busy":
		// Burning from the start would delay the listener by several pauses of a CPU limit.
		begin := sync.OnceFunc(burn)
		http.HandleFunc("/burn", func(http.ResponseWriter, *http.Request) { begin() })

		serve("busy")
	case "share":
		share()
		serve("shared")
	case "rows":
		http.HandleFunc("/row/{number}", storeRow)

		http.HandleFunc("/rows", func(w http.ResponseWriter, r *http.Request) {
			http.ServeFile(w, r, rowFile)
		})

		serve(os.Args[2])
	case "sysv":
		shmget()
	case "spin":
		spin()
	case "read":
		read()
	case "get":
		check(get(os.Args[2]))
	case "watch":
		watch(os.Args[2])
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func serve(text string) {
	name, err := os.Hostname()
	check(err)

	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintln(w, text, name, r.RemoteAddr)
	})

	server := http.Server{Addr: ":80", ReadHeaderTimeout: time.Minute}
	check(server.ListenAndServe())
}

// storeRow acknowledges a row once it is on the disk.
func storeRow(w http.ResponseWriter, r *http.Request) {
	file, err := os.OpenFile(rowFile, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	check(err)

	_, err = fmt.Fprintln(file, r.PathValue("number"))
	check(errors.Join(err, file.Sync(), file.Close()))

	_, _ = fmt.Fprintln(w, "stored")
}

// burn uses CPU time in another process, so that only a limit delays the server. On a host with one CPU,
// a busy goroutine can starve it for seconds, even one that yields.
func burn() {
	check(exec.Command(os.Args[0], "spin").Start())
}

func spin() {
	for {
		runtime.Gosched()
	}
}

// share returns when all readers have mapped every page. It exits if one of them is killed.
func share() {
	// See shm_open(2).
	const (
		shmOpen2  = 571
		anonymous = 1
	)

	fd, _, errno := syscall.Syscall6(shmOpen2, anonymous, syscall.O_RDWR, 0o600, 0, 0, 0)
	if errno != 0 {
		check(errno)
	}

	segment := os.NewFile(fd, "segment")
	check(segment.Truncate(segmentSize))

	for range readers {
		reader := exec.Command(os.Args[0], "read")
		reader.ExtraFiles = []*os.File{segment}

		done, err := reader.StdoutPipe()
		check(err)
		check(reader.Start())

		_, err = done.Read(make([]byte, 1))
		check(err)

		go func() { log.Fatal("a reader has exited: ", reader.Wait()) }()
	}
}

func shmget() {
	const call = 231 // see FreeBSD's sys/syscall.h

	if _, _, errno := syscall.Syscall(call, 0, pageSize, 0o600); errno != 0 {
		check(errno)
	}
}

// read keeps using the segment, which is its file 3.
func read() {
	memory, err := syscall.Mmap(3, 0, segmentSize, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	check(err)

	touch := func() {
		for at := 0; at < segmentSize; at += pageSize {
			memory[at]++
		}
	}

	touch()
	fmt.Println()

	for range time.Tick(5 * time.Second) {
		touch()
	}
}

func watch(url string) {
	for range time.Tick(time.Second / 2) {
		if err := get(url); err != nil {
			fmt.Println("failed:", err)
		}
	}
}

func get(url string) error {
	selfSigned := &tls.Config{InsecureSkipVerify: true} // the tests have no CA
	transport := &http.Transport{TLSClientConfig: selfSigned, DisableKeepAlives: true}
	client := http.Client{Timeout: 20 * time.Second, Transport: transport}

	response, err := client.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // read-only

	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}

	_, err = io.Copy(os.Stdout, response.Body)

	return err
}
