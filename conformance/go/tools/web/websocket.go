package main

import (
	"io"

	"golang.org/x/net/websocket"
)

// echo accepts a WebSocket from any origin and sends every message back.
var echo = websocket.Server{Handler: func(conn *websocket.Conn) { io.Copy(conn, conn) }}
