#include <redlock.h> /* The exported target must pass on the folder of this header. */

void run_jobs(void);

int main(void)
{
    run_jobs();
    return 0;
}
