/// <summary>The example's job. It records each run in the file JOB_LOG, which integrations/tests judges.</summary>
static class Report
{
    public static async Task BuildAsync(ulong fence, CancellationToken token)
    {
        Record("start", fence);
        try
        {
            await Task.Delay(100, token);
        }
        finally
        {
            Record("end", fence);
        }
    }

    private static void Record(string word, ulong fence) =>
        File.AppendAllText(Environment.GetEnvironmentVariable("JOB_LOG")!, $"{word} {Environment.ProcessId} {fence}\n");
}
