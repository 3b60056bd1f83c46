//! Tests of the network namespaces in which runners put nodes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command};
use std::time::Duration;

use holdfast_tests::network::{NetworkEndpoint, TestNetwork};

/// An echo server, killed when it is dropped.
struct EchoServer(Child);

impl Drop for EchoServer {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Starts an echo server in a node's namespace.
fn echo(network: &TestNetwork, node: u64, port: u16) -> EchoServer {
    let argv = network.nsenter_prefix(node);
    let program = "import socket,sys\n\
        s=socket.socket(); s.setsockopt(socket.SOL_SOCKET,socket.SO_REUSEADDR,1)\n\
        s.bind(('',int(sys.argv[1]))); s.listen()\n\
        while True:\n c,_=s.accept()\n while (d:=c.recv(99)): c.sendall(d)";
    let child = Command::new(&argv[0])
        .args(&argv[1..])
        .args(["python3", "-c", program, &port.to_string()])
        .spawn()
        .unwrap();
    EchoServer(child)
}

pub fn a_path_is_cut_and_restored_without_remains() {
    let network = TestNetwork::new(2).unwrap();
    let _echo = echo(&network, 2, 7007);
    let address = network.address(2, 7007);
    let mut stream = loop {
        match TcpStream::connect_timeout(&address, Duration::from_secs(1)) {
            Ok(stream) => break stream,
            Err(_) => std::thread::yield_now(),
        }
    };
    let mut probe = 0;
    let mut is_echoed = |wait: u64| {
        // Answers to earlier questions may arrive late.
        probe += 1;
        stream.set_read_timeout(Some(Duration::from_millis(wait))).unwrap();
        stream.write_all(&[probe]).unwrap();
        let mut answer = [0; 64];
        loop {
            match stream.read(&mut answer) {
                Ok(length) if answer[..length].contains(&probe) => return true,
                Ok(length) if length > 0 => {}
                _ => return false,
            }
        }
    };
    assert!(is_echoed(1_000));
    let here = NetworkEndpoint::Clients;
    let there = NetworkEndpoint::Node(2);
    for path_to_cut in [(here, there), (there, here)] {
        network.cut(&[path_to_cut]).unwrap();
        assert!(!is_echoed(300), "{path_to_cut:?} is cut");
        network.heal().unwrap();
        assert!(is_echoed(5_000), "{path_to_cut:?} is whole again");
    }
    // Nodes reach each other at their loopback addresses.
    let argv = network.nsenter_prefix(1);
    let connects = "import socket; socket.create_connection(('127.0.0.2',7007),2)";
    let connects = || {
        let mut command = Command::new(&argv[0]);
        command.args(&argv[1..]).args(["python3", "-c", connects]);
        command.stderr(std::process::Stdio::null()).status().unwrap().success()
    };
    assert!(connects());
    network.cut(&[(NetworkEndpoint::Node(2), NetworkEndpoint::Node(1))]).unwrap();
    assert!(!connects());
    let made = network.kernel_objects(1);
    assert!(made.iter().all(|made| made.exists()));
    drop(network);
    assert!(!made.iter().any(|made| made.exists()));
}
