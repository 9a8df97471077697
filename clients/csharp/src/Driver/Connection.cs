using System;
using System.IO;
using System.Net.Sockets;
using System.Runtime.InteropServices;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;

namespace Ticketing.Driver
{
    /// <summary>A connection or connection attempt, with one thread that connects and reads, and one that
    /// writes.</summary>
    internal sealed class Connection
    {
        private const int ReadBytes = 32 << 10;

        /// <summary>The maximum size of an output buffer that is kept for reuse.</summary>
        private const int KeptBytes = 1 << 20;

        private readonly object gate = new object();
        private readonly ClientDriver driver;
        private readonly ConnectTo to;
        private Socket? socket;
        private bool isConnected;
        private bool isClosed;
        private volatile bool hasOutput;

        internal Connection(ClientDriver driver, ConnectTo to)
        {
            this.driver = driver;
            this.to = to;
        }

        internal ulong Serial => to.Serial;

        /// <summary>What a scout has yet to write. The driver's lock guards it.</summary>
        internal byte[]? Hello { get; set; }

        /// <summary>When the writer last took the core's output. The driver's lock guards it.</summary>
        internal long WroteNs { get; set; } = Clock.NowNs();

        /// <summary>Returns whether the socket has unread input or has ended, without blocking.</summary>
        internal bool IsReadable()
        {
            try
            {
                return socket!.Poll(0, SelectMode.SelectRead);
            }
            catch (Exception problem) when (problem is SocketException || problem is ObjectDisposedException)
            {
                return false; // The reader reports a broken socket.
            }
        }

        /// <summary>Starts to connect. The task completes when the socket is closed.</summary>
        internal Task Start()
        {
            var ended = new TaskCompletionSource<bool>(TaskCreationOptions.RunContinuationsAsynchronously);
            driver.StartThread("read", () =>
            {
                try
                {
                    Run();
                }
                finally
                {
                    socket?.Dispose();
                    ended.SetResult(true);
                }
            });
            return ended.Task;
        }

        internal void StartWriting()
        {
            if (hasOutput)
                return;
            using (Uninterrupted.Lock(gate))
            {
                hasOutput = true;
                Monitor.Pulse(gate);
            }
        }

        /// <summary>Makes both threads end.</summary>
        internal void Close()
        {
            using (Uninterrupted.Lock(gate))
            {
                if (isClosed)
                    return;
                isClosed = true;
                Monitor.Pulse(gate);
                try
                {
                    // Disposing of a socket that is being read would reset the connection, and lose unsent
                    // data. On Windows, nothing else interrupts the read.
                    if (isConnected)
                        socket!.Shutdown(SocketShutdown.Both);
                    if (!isConnected || RuntimeInformation.IsOSPlatform(OSPlatform.Windows))
                        socket?.Dispose();
                }
                catch (Exception problem) when (problem is SocketException || problem is ObjectDisposedException)
                {
                    // The connection has already ended.
                }
            }
        }

        private void Run()
        {
            Stream? stream = null;
            var hasReceived = false;
            try
            {
                stream = Open();
                driver.Do((core, nowNs) => core.Link.Secret = driver.Transport.Secret);
                driver.StartThread("write", () => Write(stream));
                var buffer = new byte[ReadBytes];
                while (true)
                {
                    var count = stream.Read(buffer, 0, buffer.Length);
                    if (count == 0)
                        throw new EndOfStreamException();
                    hasReceived = true;
                    driver.Do((core, nowNs) => core.Receive(Serial, buffer.AsMemory(0, count), nowNs));
                }
            }
            catch (Exception problem) // An I/O error ends only this connection, not the client.
            {
                var hint = driver.Transport.IsTls && stream != null && !hasReceived
                    ? " (if the server asks for a certificate, set one in TlsOptions)" : "";
                driver.OnDisconnected(Serial,
                    new Failure(ErrorKind.Connection, Transport.DescribeError(problem, to.Endpoint) + hint, problem));
            }
            finally
            {
                Close();
                stream?.Dispose();
            }
        }

        private Stream Open()
        {
            lock (gate)
                socket = isClosed ? throw new ObjectDisposedException(nameof(Connection)) : Transport.NewSocket(to);
            Transport.Connect(socket, to);
            lock (gate)
                isConnected = true;
            return driver.Transport.Open(socket, to.Endpoint, driver.Log);
        }

        /// <summary>Writes queued output in batches until the connection ends.</summary>
        private void Write(Stream stream)
        {
            var output = new MemoryStream();
            while (WaitForOutput())
            {
                output.SetLength(0);
                if (output.Capacity > KeptBytes)
                    output.Capacity = 0;
                driver.TakeOutput(this, output);
                try
                {
                    if (output.Length > 0)
                        stream.Write(output.GetBuffer(), 0, (int)output.Length);
                }
                catch (Exception problem) when (problem is IOException || problem is InvalidOperationException)
                {
                    return; // The reader reports why, since the server's last message may still be unread.
                }
            }
        }

        private bool WaitForOutput()
        {
            lock (gate)
            {
                while (!hasOutput && !isClosed)
                    Monitor.Wait(gate);
                hasOutput = false;
                return !isClosed;
            }
        }
    }
}
